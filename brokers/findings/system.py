"""System problems, which are Warren's own faults. They belong to no broker."""

from django.db import models
from django.db.models import QuerySet

from brokers.findings.models import Occurrence

# Followed by the ID of a system problem, this is the `Notification.group` of its notifications.
SYSTEM_GROUP_PREFIX = "system:"


class SystemKind(models.TextChoices):
    """The `kind` of a system problem. Its `code` identifies the fault within the kind, such as a channel's ID."""

    TASK = "task"
    STALL = "stall"  # polling or delivery has stopped without an error
    CHANNEL = "channel"
    BACKUP = "backup"
    DISK = "disk"
    SILENCE = "silence"
    TOKEN = "token"  # noqa: S105 - not a secret


def select_system_problems() -> QuerySet[Occurrence]:
    """Leave out the faults that haven't lasted long enough. This doesn't check permissions."""
    return Occurrence.objects.filter(broker=None, needs_action=True)


def list_system_problems() -> list[Occurrence]:
    """Return the open system problems, critical ones first."""
    return list(select_system_problems().filter(ended_ms=None).order_by("severity", "pk"))
