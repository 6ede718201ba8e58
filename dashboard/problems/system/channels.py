"""Finds failing notification channels, and the alerts that they haven't delivered."""

from collections.abc import Iterator

from django.db.models import Exists, OuterRef, Q, QuerySet

from brokers.alerts.models import Channel, Notification
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.core.large_tables import Unindexed, match_unindexed
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.system import SYSTEM_GROUP_PREFIX, SystemKind

# A channel that fails for this long is a problem.
FAILS_MS = 5 * MINUTE_MS


def is_channel_failing(channel: Channel, now_ms: int) -> bool:
    return channel.failing_since_ms is not None and now_ms - channel.failing_since_ms >= FAILS_MS


def list_enabled_channels() -> list[Channel]:
    return list(Channel.objects.filter(enabled=True).order_by("name"))


def iter_channel_faults(now_ms: int) -> Iterator[Finding]:
    channels = list_enabled_channels()
    failing = [channel for channel in channels if is_channel_failing(channel, now_ms)]
    are_all_failing = failing == channels
    effect = "No channel works, so nobody is notified. " if are_all_failing else ""
    for channel in failing:
        yield Finding(
            kind=SystemKind.CHANNEL,
            code=str(channel.pk),
            label=channel.name,
            title=f"Notification channel {channel.name} is failing",
            detail=f"{effect}Notifications to {channel.name} keep failing.",
            advice="Fix the channel or its receiver, then send a test in Settings › Notifications.",
            error=channel.last_error,
            severity=Severity.CRITICAL if are_all_failing else Severity.WARNING,
            since_ms=channel.failing_since_ms,
        )


def get_undelivered_notifications(channel_id: int, since_ms: int) -> QuerySet[Notification]:
    """Return the notifications that are waiting, or were abandoned since `since_ms`, newest first."""
    # A notification is created shortly before its first attempt, and retried for a day.
    abandoned = Q(outcome=Notification.Outcome.GIVEN_UP, created_ms__gte=since_ms - MINUTE_MS)
    rows = Notification.objects.filter(match_unindexed("channel", channel_id), created_ms__gte=since_ms - DAY_MS)
    rows = rows.filter(Q(outcome=Notification.Outcome.DUE) | abandoned)
    return rows.exclude(kind=Notification.Kind.TEST).order_by(Unindexed("pk").desc())


def has_lost_alerts(channel_id: int, since_ms: int, now_ms: int) -> bool:
    """Return whether the channel hasn't delivered an alert created after `since_ms`, and no other channel has."""
    elsewhere = Notification.objects.filter(group=OuterRef("group"), created_ms=OuterRef("created_ms")).exclude(
        Q(channel=channel_id)
        | Q(outcome=Notification.Outcome.GIVEN_UP)
        # A notification waiting on another failing channel hasn't reached anyone either.
        | Q(outcome=Notification.Outcome.DUE, channel__failing_since_ms__lte=now_ms - FAILS_MS)
    )
    rows = get_undelivered_notifications(channel_id, since_ms).exclude(group__startswith=SYSTEM_GROUP_PREFIX)
    return rows.filter(~Exists(elsewhere), kind=Notification.Kind.FIRING, created_ms__gt=since_ms).exists()
