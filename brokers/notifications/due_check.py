"""Database queries that find pending notifications.

The Celery beat process runs them every second. This module imports little, to keep that process light.
"""

from django.conf import settings
from django.db.models import Exists, OuterRef, Q, QuerySet

from brokers.alerts.models import (
    Alert,
    AlertPhase,
    Hold,
    Notification,
    Recipient,
)
from brokers.core.clock import HOUR_MS
from brokers.core.due_queries import build_due_query
from brokers.core.severity import Severity
from brokers.findings.faults import FAILURE_PREFIX
from brokers.jobs.periodic.models import TaskStatus
from brokers.notifications.schedule import TRACK

# An alert without a channel never gets a recipient, so it counts as new for only this long.
_NEW_MS = 30_000
# Without any of these, `has_pending_notifications` is false.
CANDIDATES = " UNION ALL ".join(
    (
        build_due_query(TaskStatus, f"name = '{TRACK.label}' AND failures > 0"),
        build_due_query(Alert, f"fired_ms >= %(now)s - {_NEW_MS}"),
        build_due_query(Recipient, "closed_ms IS NULL"),
    )
)
WAITING_NOTIFICATIONS = build_due_query(Notification, "next_try_ms <= %(now)s")


def has_pending_notifications(now: int) -> bool:
    """Return whether any notification may be due. Raises DatabaseError.

    Newly detected problems and recipients on hold are checked whenever problems are tracked.
    """
    if TaskStatus.objects.filter(name=TRACK.label, failures__gt=0).exists():
        return True  # This task takes over until tracking works again.
    # Building a query costs more than running it, so simple ones come first.
    new = Alert.objects.filter(fired_ms__gte=now - _NEW_MS)
    return (new.exists() and _has_unrouted_alerts(new)) or (get_open_recipients().exists() and _has_due_recipients(now))


def _has_unrouted_alerts(alerts: QuerySet[Alert]) -> bool:
    routed = Recipient.objects.filter(alert=OuterRef("pk")).exclude(hold=Hold.PENDING)
    return alerts.filter(~Exists(routed), state=AlertPhase.FIRING, broker__paused=False).exists()


def _has_due_recipients(now: int) -> bool:
    reminder = (
        Q(sent_ms__lte=get_reminder_cutoff_ms(now), escalation=False, is_event=False)
        & ~Q(topic__startswith=FAILURE_PREFIX)
        & ~Q(severity=Severity.NOTICE)
        & ~Q(notification__outcome=Notification.Outcome.DUE)
    )
    firing = Q(Q(due_ms__lte=now) | reminder, hold="")
    resolved = Q(alert__state=AlertPhase.ENDED, ended_ms=None)
    return get_open_recipients().filter(firing | resolved).exists()


def get_open_recipients() -> QuerySet[Recipient]:
    """Return the recipients that are waiting for a notification or for its resolution."""
    return Recipient.objects.filter(closed_ms=None)


def get_reminder_cutoff_ms(now: int) -> int:
    """Return the time up to which a notification is old enough for a reminder, or 0 if reminders are disabled."""
    return int(now - settings.WARREN_REMIND_HOURS * HOUR_MS) if settings.WARREN_REMIND_HOURS > 0 else 0


def has_due_notifications(at_ms: int) -> bool:
    """Return whether any notification is ready to send. Raises DatabaseError."""
    return Notification.objects.filter(next_try_ms__lte=at_ms, channel__enabled=True).exists()
