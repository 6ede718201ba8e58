"""Warren's own publishes that RabbitMQ nacked."""

from django.db import models

from brokers.registry.models import Broker


class RefusedPublishes(models.Model):
    """How many of Warren's publishes to a queue were nacked within about a second, up to `at_ms`.

    The queue counts them as published, so without this record they would look like an application's lost messages.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.TextField()
    queue = models.TextField()
    at_ms = models.BigIntegerField()
    count = models.PositiveIntegerField()
