"""The silence, which is the one way to keep a problem quiet. Times are Unix milliseconds."""

import secrets
from functools import cached_property
from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.registry.models import Broker
from brokers.registry.selection_model import SelectsNames

# The kind, vhost and name of an object, and the code of a finding.
Target = tuple[str, str, str, str]
# The `ends_ms` of a weekly silence, until a user ends it.
NO_END_MS = 2**62


class Until(models.TextChoices):
    """What ends a silence."""

    TIME = "time"
    # The fault of one object gets clearly worse. Such a silence is called an expectation.
    WORSE = "worse"
    # A user does. It covers the failure groups that refer to it.
    UNDONE = "undone"


class Origin(models.TextChoices):
    USER = "user"
    # An administrator accepted a permission risk, which also leaves it out of the access findings.
    RISK = "risk"
    # Follows a team's pattern.
    TEAM = "team"
    # A user set the queue's work pattern. The row hides the fault until the detectors use that pattern.
    WORK_PATTERN = "work_pattern"
    # The fault already existed when the broker was added, and nobody has answered whether it is expected.
    QUESTION = "question"
    # A user answered that the fault is not expected. The row only prevents a second question.
    REJECTED = "rejected"


def create_version() -> int:
    return secrets.randbits(31)


class ExpectationManager(models.Manager["Silence"]):
    def get_queryset(self) -> models.QuerySet[Silence]:
        return super().get_queryset().filter(until=Until.WORSE)


class Silence(SelectsNames):
    """A selection of objects, a fault and an end. An empty field matches everything, except in an expectation.

    Objects are identified by name, so a silence survives if its object is declared again.
    """

    origin = models.CharField(max_length=12, choices=Origin.choices, default=Origin.USER)
    reason = models.TextField(blank=True, default="")
    # A username, or a team's name.
    created_by = models.CharField(max_length=150, blank=True, default="")
    created_ms = models.BigIntegerField()
    # Changes with the row, so that one query shows whether a cache is current.
    version = models.PositiveIntegerField(default=create_version)

    # The objects: one `name`, several exact `names`, or the patterns in `selection`.
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, related_name="silences")
    vhost = models.TextField(blank=True, default="")
    kind = models.CharField(max_length=20, blank=True, default="")
    name = models.TextField(blank=True, default="")
    names = models.JSONField(null=True, blank=True)

    # The fault: an alert rule, or the code of a problem. An expectation has the more specific code of a finding.
    rule = models.ForeignKey("alerts.Rule", on_delete=models.CASCADE, null=True, blank=True, related_name="silences")
    fault = models.CharField(max_length=100, blank=True, default="")
    title = models.TextField(blank=True, default="")
    # The highest severity that is covered.
    severity = models.CharField(max_length=10, blank=True, default="")

    until = models.CharField(max_length=10, choices=Until.choices, default=Until.TIME)
    # Until a time. With `WeeklyHours`, it applies only during those.
    starts_ms = models.BigIntegerField(default=0)
    ends_ms = models.BigIntegerField(default=NO_END_MS, db_index=True)
    weekly = models.JSONField(null=True, blank=True)
    # Until it gets worse. Unless it is recurring, it also ends when the fault does.
    recurring = models.BooleanField(default=False)
    # The problem reopens above this level. Null allows any level. The default is 0 while `level` is unknown.
    up_to = models.FloatField(null=True)
    # These four are from the finding, as it was at `created_ms`.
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

    objects: ClassVar[models.Manager[Silence]] = models.Manager()
    expectations: ClassVar[ExpectationManager] = ExpectationManager()

    class Meta:
        db_table = "alerts_silence"
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                fields=["broker", "kind", "vhost", "name", "fault"],
                condition=Q(until="worse"),
                name="one_expected_fault",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["until", "ends_ms"], name="silence_by_end")]

    @cached_property
    def exact_names(self) -> frozenset[str]:
        """Empty if the silence selects by patterns. It can list thousands of queues."""
        return frozenset(self.names or filter(None, [self.name or self.selection.only_name]))

    @property
    def queues(self) -> list[str]:
        """The only queues that the silence covers. Empty if it selects by patterns, or another kind of object."""
        return sorted(self.exact_names) if self.kind in {"", "queue"} else []

    @property
    def target(self) -> Target:
        return self.kind, self.vhost, self.name, self.fault

    @property
    def awaits_level(self) -> bool:
        """Whether the fault's first level will set `up_to`."""
        return self.level is None and self.up_to == 0 and self.origin != Origin.TEAM

    @property
    def known_up_to(self) -> float | None:
        return None if self.awaits_level else self.up_to
