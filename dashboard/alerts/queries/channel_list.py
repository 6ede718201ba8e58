"""The list of notification channels."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass

from django.db.models import Count

from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.channels.services import describe_channel_destination
from brokers.alerts.models import Channel, Notification
from brokers.core.text import formats

# The color of a state is named after its icon, except for these.
_TONES = {"paused": "idle", "queued": "idle"}


@dataclass(frozen=True, slots=True)
class ChannelRow:
    """A notification channel with its recipient and the result of its last delivery."""

    channel: Channel
    kind: str
    receiver: str
    icon: str
    says: str
    waiting: int

    @property
    def tone(self) -> str:
        """The color in which the channel's status is shown."""
        return _TONES.get(self.icon, self.icon)


def list_channel_rows(zone: dt.tzinfo, now_ms: int) -> list[ChannelRow]:
    """Return a row for each channel, failing channels first."""
    due = Notification.objects.filter(outcome=Notification.Outcome.DUE).order_by().values_list("channel_id")
    waiting = dict(due.annotate(number=Count("pk")))
    rows = [
        _build_channel_row(channel, waiting.get(channel.pk, 0), zone, now_ms)
        for channel in Channel.objects.order_by("name")
    ]
    return sorted(rows, key=lambda row: not row.channel.last_error)


def _build_channel_row(channel: Channel, waiting: int, zone: dt.tzinfo, now_ms: int) -> ChannelRow:
    last = formats.format_time_of_day(channel.last_ms, zone, now_ms) if channel.last_ms else ""
    if not channel.enabled:
        icon, says = "paused", "Disabled"
    elif channel.has_failed_check:
        icon, says = "warning", f"Check failed: {channel.last_error}"
    elif channel.last_error:
        since = formats.format_time_of_day(channel.failing_since_ms, zone, now_ms) if channel.failing_since_ms else last
        icon, says = "warning", f"Failing since {since}: {channel.last_error}"
    elif last:
        icon, says = "ok", f"Last delivery {last}"
    else:
        icon, says = "queued", "Nothing sent yet"
    kind = KINDS[channel.kind].label if channel.kind in KINDS else channel.kind
    return ChannelRow(channel, kind, describe_channel_destination(channel), icon, says, waiting)
