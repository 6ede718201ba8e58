"""Database queries that find pending notifications.

The Celery beat process runs them every second. This module imports little, to keep that process light.
"""

from __future__ import annotations

from typing import Any

from django.conf import settings
from django.db.models import Exists, Max, OuterRef, Q, QuerySet

from brokers.alerts.models import OPEN, Alert, AlertPhase, AlertSeverity, Channel, Notification, Silence
from brokers.clock import HOUR_MS

# A channel that fails for this long is reported through other channels, at most once per this interval.
FAILS_MS = 300_000
# The alerts that share a notification.
GROUP = ("rule_id", "broker_id", "team_id")


def has_pending_notifications(now: int) -> bool:
    """Return whether any notification may be due. Raises DatabaseError."""
    return (
        get_alerts_awaiting_notification().exists()
        or get_alerts_to_renotify().exists()
        or get_alerts_to_escalate(now).exists()
        or get_alerts_announced_as_firing().exclude(state__in=OPEN).exists()
        or get_ended_silences(now).exists()
        or get_alert_groups_needing_reminder(now).exists()
        or get_failing_channels(now).exists()
    )


def get_alerts_awaiting_notification() -> QuerySet[Alert]:
    """Return the firing, unacknowledged alerts for which no notification has been sent yet."""
    return Alert.objects.filter(state=AlertPhase.FIRING, told_ms=None, acknowledged_ms=None, broker__paused=False)


def get_alerts_to_renotify() -> QuerySet[Alert]:
    """Return the firing alerts that need another notification, for example because a silence has ended."""
    return Alert.objects.filter(state=AlertPhase.FIRING, tell_again=True, acknowledged_ms=None, broker__paused=False)


def get_alerts_to_escalate(now: int) -> QuerySet[Alert]:
    """Return the unacknowledged alerts whose escalation delay has passed."""
    due = Alert.objects.filter(state=AlertPhase.FIRING, escalate_at_ms__lte=now, told_ms__isnull=False)
    return due.filter(acknowledged_ms=None, tell_again=False, broker__paused=False)


def get_alerts_announced_as_firing() -> QuerySet[Alert]:
    """Return the alerts that were announced as firing but not yet as resolved."""
    return Alert.objects.filter(told_ms__isnull=False, end_told_ms=None)


def get_alert_groups_needing_reminder(now: int) -> QuerySet[Any, Any]:
    """Return the groups of firing alerts that need a reminder.

    A reminder is due WARREN_REMIND_HOURS hours after the group's last notification. Groups with a notification still
    awaiting delivery are skipped.
    """
    if settings.WARREN_REMIND_HOURS <= 0:
        return Alert.objects.none()
    before_ms = now - settings.WARREN_REMIND_HOURS * HOUR_MS
    firing = get_alerts_announced_as_firing().filter(
        state=AlertPhase.FIRING, acknowledged_ms=None, broker__paused=False, tell_again=False
    )
    waits = Notification.objects.filter(
        rule=OuterRef("rule"), broker=OuterRef("broker"), team_id=OuterRef("team_id"), outcome=Notification.Outcome.DUE
    )
    loud = firing.exclude(severity=AlertSeverity.NOTICE).filter(~Exists(waits))
    groups = loud.order_by().values("rule_id", "broker_id", "team_id")
    return groups.annotate(last_ms=Max("told_ms")).filter(last_ms__lte=before_ms)


def get_ended_silences(now: int) -> QuerySet[Silence]:
    """Return the silences that have ended but have not been processed yet."""
    return Silence.objects.filter(done=False, ends_ms__lte=now)


def get_failing_channels(now: int) -> QuerySet[Channel]:
    """Return the failing notification channels that users need to be warned about.

    After one warning, a channel is returned again only if it fails to deliver a new alert and no other channel delivers
    that alert either.
    """
    elsewhere = Notification.objects.filter(
        rule=OuterRef("rule"), broker=OuterRef("broker"), team_id=OuterRef("team_id"), created_ms=OuterRef("created_ms")
    ).exclude(
        Q(channel=OuterRef("channel"))
        | Q(outcome=Notification.Outcome.GIVEN_UP)
        # A notification waiting on another failing channel hasn't reached anyone either.
        | Q(outcome=Notification.Outcome.DUE, channel__failing_since_ms__lte=now - FAILS_MS)
    )
    more = Notification.objects.filter(
        ~Exists(elsewhere),
        channel=OuterRef("pk"),
        # Only count alerts. Otherwise two failing channels would report each other forever.
        kind=Notification.Kind.FIRING,
        outcome=Notification.Outcome.DUE,
        created_ms__gt=OuterRef("failure_told_ms"),
    )
    again = Q(Exists(more), failure_told_ms__lte=now - FAILS_MS)
    return Channel.objects.filter(Q(failure_told_ms=None) | again, enabled=True, failing_since_ms__lte=now - FAILS_MS)
