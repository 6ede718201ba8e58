"""What the setup checklist remembers."""

from django.db import models

from brokers.registry.models import Broker


class SkippedItem(models.Model):
    """An item that an administrator doesn't need, or handles outside Warren."""

    key = models.CharField(max_length=40, primary_key=True)
    skipped_by = models.CharField(max_length=150)


class BrokerTest(models.Model):
    """The latest connection test of a broker's saved settings."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="+")
    # The broker's `revision` when it was tested.
    revision = models.PositiveIntegerField()
    tested_ms = models.BigIntegerField()
    # What the users can't do, and the commands that fix it. Empty if the test passed.
    problem = models.TextField(blank=True, default="")
    commands = models.TextField(blank=True, default="")
