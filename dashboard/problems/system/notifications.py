"""Queues the notifications of system problems. The caller locks the problem's row in a transaction."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from django.db.models import QuerySet
from msgspec.structs import replace

from brokers.alerts.models import Channel, Notification
from brokers.core.severity import Severity, is_as_severe
from brokers.findings.models import Occurrence
from brokers.findings.system import SYSTEM_GROUP_PREFIX, SystemKind
from brokers.notifications.due_check import get_reminder_cutoff_ms
from brokers.notifications.message import Message, deserialize_notification
from brokers.notifications.outbox import enqueue_notification
from dashboard.problems.system.channels import FAILS_MS, has_lost_alerts, is_channel_failing, list_enabled_channels
from dashboard.problems.system.disk import is_left_to_brokers
from dashboard.problems.system.messages import build_firing_message, build_resolved_message

Outcome = Notification.Outcome
# Each channel's notifications since its last resolution, by channel ID.
History = Mapping[int, Sequence[Notification]]


def get_notifications(problem: Occurrence, now_ms: int) -> QuerySet[Notification]:
    # The time limit lets the query use an index. The clock may have been set back.
    since_ms = min(problem.started_ms, now_ms)
    rows = Notification.objects.filter(group=f"{SYSTEM_GROUP_PREFIX}{problem.pk}", created_ms__gte=since_ms)
    return rows.order_by("created_ms", "pk")


def list_working_channels(now_ms: int) -> tuple[list[Channel], list[Channel]]:
    """Return the fallback channels that work, and all channels that work."""
    working = [channel for channel in list_enabled_channels() if not is_channel_failing(channel, now_ms)]
    return [channel for channel in working if channel.fallback], working


def notify_about_problem(problem: Occurrence, now_ms: int) -> None:
    """Queue the first notifications, reminders or resolutions that are due."""
    if problem.missing_ms and not problem.ended_ms:
        return
    unresolved: dict[int, list[Notification]] = defaultdict(list)
    for row in get_notifications(problem, now_ms):
        unresolved[row.channel_id].append(row)
        if deserialize_notification(row.message).objects[0].ended_ms:
            del unresolved[row.channel_id]
    messages = _iter_resolutions if problem.ended_ms else _iter_reports
    for channel_id, message in messages(problem, unresolved, now_ms):
        enqueue_notification(message, channel_id, group=f"{SYSTEM_GROUP_PREFIX}{problem.pk}")


def _iter_reports(problem: Occurrence, history: History, now_ms: int) -> Iterator[tuple[int, Message]]:
    general, working = list_working_channels(now_ms)
    first = next((deserialize_notification(rows[0].message) for rows in history.values()), None)
    for channel in choose_system_channels(problem.kind, problem.severity, general, working):
        latest = history[channel.pk][-1] if channel.pk in history else None
        if not _is_due(problem, channel, latest, now_ms):
            continue
        # The details can name any broker or queue, so a team's channel gets only the title.
        message = build_firing_message(problem, first, now_ms, with_details=channel in general)
        # A reminder reuses the pager's incident. A failing channel is reported again only if it has lost more alerts.
        if latest and problem.kind != SystemKind.CHANNEL:
            message = replace(message, incidents=deserialize_notification(latest.message).incidents)
        yield channel.pk, message


def _iter_resolutions(problem: Occurrence, history: History, now_ms: int) -> Iterator[tuple[int, Message]]:
    for channel in Channel.objects.filter(pk__in=history, enabled=True).order_by("pk"):
        rows = (row for row in history[channel.pk] if row.outcome != Outcome.GIVEN_UP)
        if not (sent := [deserialize_notification(row.message) for row in rows]):
            continue
        message = build_resolved_message(problem, sent, now_ms)
        if problem.kind == SystemKind.CHANNEL and channel.kind == "webhook":
            # A webhook's receiver can rely on getting "resolved" only after "firing".
            message = replace(message, status=Notification.Kind.CHANNEL.value)
        yield channel.pk, message


def choose_system_channels(
    kind: str, severity: str, general: list[Channel], working: list[Channel]
) -> Sequence[Channel]:
    # These problems can cost a critical alert, so any channel is better than none.
    if severity == Severity.CRITICAL or kind == SystemKind.CHANNEL:
        return general or working
    return [channel for channel in general if channel.least != Severity.CRITICAL]


def _is_due(problem: Occurrence, channel: Channel, latest: Notification | None, now_ms: int) -> bool:
    is_acknowledged = problem.is_acknowledged
    if latest is None:
        return not is_acknowledged and not is_left_to_brokers(problem, channel, now_ms)
    if latest.outcome == Outcome.GIVEN_UP:
        return not is_acknowledged and channel.failing_since_ms is None
    if problem.kind == SystemKind.CHANNEL:
        # This report is the only trace of those alerts, so an acknowledgment doesn't stop it.
        has_waited = now_ms - latest.created_ms >= FAILS_MS
        return has_waited and has_lost_alerts(int(problem.code), latest.created_ms, now_ms)
    if not is_as_severe(latest.message["severity"], problem.severity):
        return not is_acknowledged
    needs_reminder = problem.severity == Severity.CRITICAL and not is_acknowledged
    return needs_reminder and latest.outcome == Outcome.SENT and latest.created_ms <= get_reminder_cutoff_ms(now_ms)
