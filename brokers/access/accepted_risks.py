"""Stores access findings that a user has accepted, with the reason and the expiry date."""

from typing import ClassVar, Final

from django.db import models

from brokers.registry.models import Broker

# The fields that identify a finding. Its text is excluded because it changes as queues come and go.
KEY: Final = ("code", "user", "vhost", "permission", "expression", "names_digest")


class AcceptedRisk(models.Model):
    """A permission audit finding that a user has accepted, so it is no longer listed as open.

    The finding reappears if its permission pattern or the affected users or vhosts change.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="accepted_risks")
    code = models.CharField(max_length=40)
    user = models.TextField(blank=True, default="")
    vhost = models.TextField(blank=True, default="")
    permission = models.CharField(max_length=20, blank=True, default="")
    expression = models.TextField(blank=True, default="")
    names_digest = models.CharField(max_length=32, blank=True, default="")
    reason = models.TextField()
    # The user's name at the time.
    accepted_by = models.CharField(max_length=150)
    accepted_at = models.DateTimeField()
    until = models.DateTimeField()

    objects: ClassVar[models.Manager[AcceptedRisk]] = models.Manager()

    class Meta:
        app_label = "access"
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "until"], name="access_risk_until")]
