"""The model for notes on charts."""

from typing import ClassVar

from django.conf import settings
from django.db import models

from brokers.core.clock import HOUR_MS
from brokers.registry.models import Broker

LONGEST = 500

# A deploy is mentioned if it happened at most this long before the first failure.
DEPLOY_WINDOW_MS = HOUR_MS


class Annotation(models.Model):
    """A note that marks a moment or a time range on charts. It applies to all brokers, one broker, or one vhost.

    `at_ms` and `end_ms` are in Unix milliseconds. The text is untrusted user input.
    """

    class Kind(models.TextChoices):
        """The type of event that a note describes."""

        DEPLOY = "deploy", "Deploy"
        ROLLBACK = "rollback", "Rollback"
        INCIDENT = "incident", "Incident"
        NOTE = "note", "Note"

    at_ms = models.BigIntegerField(db_index=True)
    end_ms = models.BigIntegerField(null=True)
    text = models.CharField(max_length=LONGEST)
    kind = models.CharField(max_length=10, choices=Kind.choices)
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, related_name="annotations")
    # None means all vhosts, because the empty string is a valid vhost name.
    vhost = models.CharField(max_length=255, null=True)  # noqa: DJ001
    # A glob pattern for the queues that the note is about. Empty for all queues.
    queues = models.CharField(max_length=255, blank=True, default="", db_default="")
    # The note outlives its author, so `who` stores the username at the time of writing.
    author = models.ForeignKey(
        settings.AUTH_USER_MODEL, on_delete=models.SET_NULL, null=True, related_name="annotations"
    )
    who = models.CharField(max_length=150)
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta:
        ordering: ClassVar[list[str]] = ["-at_ms", "-id"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.CheckConstraint(
                name="annotation_vhost_has_broker",
                condition=models.Q(broker__isnull=False) | models.Q(vhost__isnull=True),
            ),
            models.CheckConstraint(
                name="annotation_ends_after_it_begins",
                condition=models.Q(end_ms__isnull=True) | models.Q(end_ms__gte=models.F("at_ms")),
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "at_ms"], name="annotation_broker_at"),
            models.Index(fields=["end_ms"], name="annotation_end", condition=models.Q(end_ms__isnull=False)),
        ]
