"""Risks that somebody accepted: a finding that is known, with who said so, why, and until when."""

from __future__ import annotations

from typing import ClassVar, Final

from django.db import models

from brokers.registry.models import Broker

# What tells a finding from others: its words may change with the queues that there are.
KEY: Final = ("code", "user", "vhost", "permission", "expression", "names_digest")


class AcceptedRisk(models.Model):
    """One finding that is not to be shown among the open ones. Another expression is another finding.

    So are other names, where a finding is about several users or vhosts: a risk that grew is shown again.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="accepted_risks")
    code = models.CharField(max_length=40)
    user = models.TextField(blank=True, default="")
    vhost = models.TextField(blank=True, default="")
    permission = models.CharField(max_length=20, blank=True, default="")
    expression = models.TextField(blank=True, default="")
    names_digest = models.CharField(max_length=32, blank=True, default="")
    reason = models.TextField()
    # The person as they were called then.
    accepted_by = models.CharField(max_length=150)
    accepted_at = models.DateTimeField()
    until = models.DateTimeField()

    objects: ClassVar[models.Manager[AcceptedRisk]] = models.Manager()

    class Meta:
        app_label = "access"
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "until"], name="access_risk_until")]
