"""The faults that users have marked as expected. Times are Unix milliseconds."""

import secrets
from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker

# The kind, vhost and name of an object, and the code of a finding.
Target = tuple[str, str, str, str]


def create_version() -> int:
    return secrets.randbits(31)


class Expectation(models.Model):
    """One fault of one object that is not a problem, unless it gets clearly worse.

    The object is identified by name, so the expectation survives if the object is declared again.
    """

    class Origin(models.TextChoices):
        USER = "user"
        # Follows a team's pattern.
        TEAM = "team"
        # A user set the queue's work pattern. The row hides the fault until the detectors use that pattern.
        WORK_PATTERN = "work_pattern"
        # The fault already existed when the broker was added, and nobody has answered whether it is expected.
        QUESTION = "question"
        # A user answered that the fault is not expected. The row only prevents a second question.
        REJECTED = "rejected"

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="expectations")
    kind = models.CharField(max_length=20)
    vhost = models.TextField(blank=True, default="")
    name = models.TextField(blank=True, default="")
    origin = models.CharField(max_length=12, choices=Origin.choices)
    # A username, or a team's name.
    who = models.CharField(max_length=150, blank=True, default="")
    reason = models.TextField(blank=True, default="")
    at_ms = models.BigIntegerField()
    # If false, the expectation ends when the fault does.
    recurring = models.BooleanField(default=False)
    # The problem reopens above this level. Null allows any level. The default is 0 while `level` is unknown.
    up_to = models.FloatField(null=True)

    # The finding, as it was at `at_ms`.
    code = models.CharField(max_length=100)
    title = models.TextField()
    severity = models.CharField(max_length=10)
    level = models.FloatField(null=True)
    unit = models.TextField(blank=True, default="")
    may_be_intended = models.BooleanField(default=False)
    event_ms = models.BigIntegerField(null=True)

    # When and why the problem reopened.
    exceeded_ms = models.BigIntegerField(null=True)
    exceeded_reason = models.TextField(blank=True, default="")
    # Since when the fault has been worse than expected or, if the problem has reopened, as expected again.
    crossed_ms = models.BigIntegerField(null=True)
    missing_ms = models.BigIntegerField(null=True)
    # Changes with the row, so that one query shows whether a cache is current.
    version = models.PositiveIntegerField(default=create_version)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "kind", "vhost", "name", "code"], name="one_expectation"),
        ]

    @property
    def target(self) -> Target:
        return self.kind, self.vhost, self.name, self.code

    @property
    def awaits_level(self) -> bool:
        """Whether the fault's first level will set `up_to`."""
        return self.level is None and self.up_to == 0 and self.origin != self.Origin.TEAM

    @property
    def known_up_to(self) -> float | None:
        return None if self.awaits_level else self.up_to
