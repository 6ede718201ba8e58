"""What waits to be told. Beat asks every second whether there is anything, so little is imported here."""

from __future__ import annotations

from typing import Any

from django.conf import settings
from django.db.models import Exists, Max, OuterRef, Q, QuerySet

from brokers.alerts.models import OPEN, Alert, AlertPhase, AlertSeverity, Channel, Notification, Silence

# A channel that fails for so long is told of through others, and again at most this often.
FAILS_MS = 300_000


def anything_to_tell(now: int) -> bool:
    """Tell whether a notification may have to be written. Raises DatabaseError."""
    return (
        not_notified().exists()
        or to_tell_again().exists()
        or notified().exclude(state__in=OPEN).exists()
        or just_over(now).exists()
        or to_remind_of(now).exists()
        or failing(now).exists()
    )


def not_notified() -> QuerySet[Alert]:
    """Return what fires and nobody was told of. Who acknowledged an alert knows of it."""
    return Alert.objects.filter(state=AlertPhase.FIRING, told_ms=None, acknowledged_ms=None, broker__paused=False)


def to_tell_again() -> QuerySet[Alert]:
    """Return what still fires where a silence is over: who silenced it waits for that."""
    return Alert.objects.filter(state=AlertPhase.FIRING, tell_again=True, acknowledged_ms=None, broker__paused=False)


def notified() -> QuerySet[Alert]:
    """Return what somebody was told of, and not yet of its end."""
    return Alert.objects.filter(told_ms__isnull=False, end_told_ms=None)


def to_remind_of(now: int) -> QuerySet[Any, Any]:
    """Return the groups, by rule and broker, that still fire and of which nobody heard for WARREN_REMIND_HOURS.

    While a message about one waits for a channel that is down, no other is written.
    """
    if settings.WARREN_REMIND_HOURS <= 0:
        return Alert.objects.none().values("rule_id", "broker_id")
    before_ms = now - settings.WARREN_REMIND_HOURS * 3_600_000
    firing = notified().filter(state=AlertPhase.FIRING, acknowledged_ms=None, broker__paused=False, tell_again=False)
    waits = Notification.objects.filter(
        rule=OuterRef("rule"), broker=OuterRef("broker"), outcome=Notification.Outcome.DUE
    )
    loud = firing.exclude(severity=AlertSeverity.NOTICE).filter(~Exists(waits))
    groups = loud.order_by().values("rule_id", "broker_id")
    return groups.annotate(last_ms=Max("told_ms")).filter(last_ms__lte=before_ms)


def just_over(now: int) -> QuerySet[Silence]:
    """Return the silences whose end nobody has looked at yet."""
    return Silence.objects.filter(done=False, ends_ms__lte=now)


def failing(now: int) -> QuerySet[Channel]:
    """Return the channels whose failure is to be told through others: for the first time, or since alerts wait that no
    other channel has."""
    elsewhere = Notification.objects.filter(
        rule=OuterRef("rule"), broker=OuterRef("broker"), created_ms=OuterRef("created_ms")
    ).exclude(
        Q(channel=OuterRef("channel"))
        | Q(outcome=Notification.Outcome.GIVEN_UP)
        # What waits at a channel that fails too has reached nobody.
        | Q(outcome=Notification.Outcome.DUE, channel__failing_since_ms__lte=now - FAILS_MS)
    )
    more = Notification.objects.filter(
        ~Exists(elsewhere),
        channel=OuterRef("pk"),
        # Of two channels that fail, each would be told of the other for ever.
        kind=Notification.Kind.FIRING,
        outcome=Notification.Outcome.DUE,
        created_ms__gt=OuterRef("failure_told_ms"),
    )
    again = Q(Exists(more), failure_told_ms__lte=now - FAILS_MS)
    return Channel.objects.filter(Q(failure_told_ms=None) | again, enabled=True, failing_since_ms__lte=now - FAILS_MS)
