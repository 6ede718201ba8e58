"""The list of notification channels."""

import datetime as dt
from dataclasses import dataclass
from itertools import chain

from django.db.models import Count

from brokers.alerts.models import Channel, Notification, Rule, WeeklyReport
from brokers.core.text import formats
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import describe_channel_destination, get_deprecation_warning
from brokers.teams.models import Team

# The color of a state is named after its icon, except for these.
_TONES = {"paused": "idle", "queued": "idle"}


@dataclass(frozen=True, slots=True)
class ChannelRow:
    channel: Channel
    kind: str
    receiver: str
    icon: str
    says: str
    waiting: int
    is_unused: bool
    deprecation: str

    @property
    def tone(self) -> str:
        return _TONES.get(self.icon, self.icon)


def list_channel_rows(zone: dt.tzinfo, now_ms: int) -> list[ChannelRow]:
    """Return a row for each channel, failing channels first."""
    due = Notification.objects.filter(outcome=Notification.Outcome.DUE).order_by().values_list("channel_id")
    waiting = dict(due.annotate(number=Count("pk")))
    channels = list(Channel.objects.order_by("name"))
    users = chain(*(model.objects.values_list("notify", "escalate_to") for model in (Team, Rule)))
    selected = {name for notify, escalate_to in users for name in (*notify, *escalate_to)}
    rows = []
    for channel in channels:
        icon, says = _describe_state(channel, zone, now_ms)
        is_used = channel.fallback or channel.name in selected or channel.weekly_report == WeeklyReport.ALL
        rows.append(
            ChannelRow(
                channel=channel,
                kind=KINDS[channel.kind].label if channel.kind in KINDS else channel.kind,
                receiver=describe_channel_destination(channel),
                icon=icon,
                says=says,
                waiting=waiting.get(channel.pk, 0),
                is_unused=not is_used,
                deprecation=get_deprecation_warning(channel),
            )
        )
    return sorted(rows, key=lambda row: not row.channel.last_error)


def _describe_state(channel: Channel, zone: dt.tzinfo, now_ms: int) -> tuple[str, str]:
    """Return the icon and the text."""
    last = formats.format_time_of_day(channel.last_ms, zone, now_ms) if channel.last_ms else ""
    if not channel.enabled:
        return "paused", "Disabled"
    if channel.has_failed_check:
        return "warning", f"Check failed: {channel.last_error}"
    if channel.last_error:
        since = formats.format_time_of_day(channel.failing_since_ms, zone, now_ms) if channel.failing_since_ms else last
        return "warning", f"Failing since {since}: {channel.last_error}"
    return ("ok", f"Last delivery {last}") if last else ("queued", "No delivery since it was saved")
