"""Models for access reviews and their entries.

Times are Unix milliseconds. Reviewers' names are stored as text, so renaming a user doesn't change past reviews.
"""

from functools import cached_property
from typing import ClassVar

import msgspec
from django.db import models
from msgspec.structs import replace

from brokers.access.models import Plan
from brokers.access.reviews.snapshot import AccessSnapshot, Coverage
from brokers.registry.models import Broker


class Decision(models.TextChoices):
    KEEP = "keep"
    NARROW = "narrow"
    REMOVE = "remove"


class Review(models.Model):
    """A review of one vhost, or of the whole broker if `vhost` is empty."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="access_reviews")
    vhost = models.TextField(blank=True, default="")
    name = models.CharField(max_length=120)
    lead = models.CharField(max_length=150)
    due = models.DateField(null=True)
    # The usage period starts here, and ends at `read_ms`.
    since_ms = models.BigIntegerField()
    # When permissions and usage were last read.
    read_ms = models.BigIntegerField()
    coverage_json = models.JSONField()
    started_by = models.CharField(max_length=150)
    started_ms = models.BigIntegerField()
    closed_by = models.CharField(max_length=150, blank=True, default="")
    closed_ms = models.BigIntegerField(null=True)
    # The final report. It is JSON text, because PostgreSQL's JSON type would not preserve the bytes of its checksum.
    report = models.TextField(blank=True, default="")
    # Who had access through Warren at closing, as JSON text. Fewer roles may read this than the report.
    members = models.TextField(blank=True, default="", db_default="")

    @property
    def is_closed(self) -> bool:
        """Whether the review is closed. A closed review can't be changed or deleted."""
        return self.closed_ms is not None

    @property
    def coverage(self) -> Coverage:
        return msgspec.convert(self.coverage_json, Coverage)


class Entry(models.Model):
    """One user's access to one vhost, and the decision about it."""

    review = models.ForeignKey(Review, on_delete=models.CASCADE, related_name="entries")
    user = models.TextField()
    vhost = models.TextField()
    snapshot_json = models.JSONField()
    # Increases with every decision and every change of permissions, so that a stale form is rejected.
    version = models.PositiveIntegerField(default=1)
    decision = models.CharField(max_length=6, choices=Decision.choices, blank=True, default="")
    # For "narrow": the new expressions, by permission.
    patterns = models.JSONField(default=dict)
    comment = models.TextField(blank=True, default="")
    decided_by = models.CharField(max_length=150, blank=True, default="")
    decided_ms = models.BigIntegerField(null=True)
    # Why an earlier decision was discarded.
    notice = models.TextField(blank=True, default="")
    # The latest plan that includes the decision, and when the broker was found to match the decision.
    plan = models.ForeignKey(Plan, on_delete=models.SET_NULL, null=True, related_name="review_entries")
    applied_ms = models.BigIntegerField(null=True)
    applied_by = models.CharField(max_length=150, blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["review", "vhost", "user"], name="one_entry_per_user"),
        ]

    @cached_property
    def snapshot(self) -> AccessSnapshot:
        snapshot = msgspec.convert(self.snapshot_json, AccessSnapshot)
        suggestion = snapshot.suggestion
        if "polling" in suggestion.limits:
            # A review is evidence, so its snapshot is never rewritten, and can lack this field.
            snapshot = replace(snapshot, unmeasured=tuple(snapshot.permissions))
        if not self.decision and suggestion.action == "narrow" and not suggestion.observed_ms:
            # A suggestion without an observation period doesn't cover error paths.
            return replace(snapshot, suggestion=replace(suggestion, is_tentative=True))
        return snapshot

    @property
    def is_access_change(self) -> bool:
        return self.decision in {Decision.NARROW, Decision.REMOVE}

    @property
    def target(self) -> dict[str, str] | None:
        """The permissions that the user will have once the decision is applied, or None if access is removed."""
        return None if self.decision == Decision.REMOVE else {**self.snapshot.permissions, **self.patterns}

    @property
    def effective_permissions(self) -> dict[str, str] | None:
        """The permissions that the user has now, or None if access was removed."""
        return self.target if self.applied_ms else self.snapshot.permissions
