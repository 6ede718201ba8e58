"""Queues the notifications of system problems. The caller locks the problem's row in a transaction."""

from collections.abc import Sequence

from django.db.models import QuerySet
from msgspec.structs import replace

from brokers.alerts.models import Channel, Notification
from brokers.core.severity import Severity
from brokers.findings.models import SystemProblem
from brokers.notifications.due_check import get_reminder_cutoff_ms
from brokers.notifications.message import deserialize_notification
from brokers.notifications.outbox import enqueue_notification
from dashboard.problems.system.channels import FAILS_MS, has_lost_alerts, is_channel_failing, list_enabled_channels
from dashboard.problems.system.disk import is_left_to_brokers
from dashboard.problems.system.messages import build_firing_message, build_resolved_message

Outcome = Notification.Outcome


def get_notifications(problem: SystemProblem) -> QuerySet[Notification]:
    # The time limit lets the query use an index.
    rows = Notification.objects.filter(group=problem.notification_group, created_ms__gte=problem.found_ms)
    return rows.order_by("created_ms", "pk")


def list_working_channels(now_ms: int) -> tuple[list[Channel], list[Channel]]:
    """Return the fallback channels that work, and all channels that work."""
    working = [channel for channel in list_enabled_channels() if not is_channel_failing(channel, now_ms)]
    return [channel for channel in working if channel.fallback], working


def notify_about_problem(problem: SystemProblem, now_ms: int) -> None:
    general, working = list_working_channels(now_ms)
    channels = choose_system_channels(problem.kind, problem.severity, general, working)
    history = list(get_notifications(problem))
    latest = {row.channel_id: row for row in history}
    due = [channel for channel in channels if _is_due(problem, channel, latest.get(channel.pk), now_ms)]
    if not due:
        return
    first = deserialize_notification(history[0].message) if history else None
    for channel in due:
        # The details can name any broker or queue, so a team's channel gets only the title.
        message = build_firing_message(problem, first, now_ms, with_details=channel in general)
        # A reminder reuses the pager's incident. A failing channel is reported again only if it has lost more alerts.
        if channel.pk in latest and problem.kind != SystemProblem.Kind.CHANNEL:
            message = replace(message, incidents=deserialize_notification(latest[channel.pk].message).incidents)
        enqueue_notification(message, channel.pk, group=problem.notification_group)


def notify_about_resolution(problem: SystemProblem, now_ms: int) -> None:
    history = list(get_notifications(problem).filter(channel__enabled=True).exclude(outcome=Outcome.GIVEN_UP))
    for channel_id in sorted({row.channel_id for row in history}):
        sent = [deserialize_notification(row.message) for row in history if row.channel_id == channel_id]
        message = build_resolved_message(problem, sent, now_ms)
        if (
            problem.kind == SystemProblem.Kind.CHANNEL
            and Channel.objects.filter(pk=channel_id, kind="webhook").exists()
        ):
            # A webhook's receiver can rely on getting "resolved" only after "firing".
            message = replace(message, status=Notification.Kind.CHANNEL.value)
        enqueue_notification(message, channel_id, group=problem.notification_group)


def choose_system_channels(
    kind: str, severity: str, general: list[Channel], working: list[Channel]
) -> Sequence[Channel]:
    # These problems can cost a critical alert, so any channel is better than none.
    if severity == Severity.CRITICAL or kind == SystemProblem.Kind.CHANNEL:
        return general or working
    return [channel for channel in general if channel.least != Severity.CRITICAL]


def _is_due(problem: SystemProblem, channel: Channel, latest: Notification | None, now_ms: int) -> bool:
    is_acknowledged = problem.acknowledged_ms is not None
    if latest is None:
        return not is_acknowledged and not is_left_to_brokers(problem, channel, now_ms)
    if latest.outcome == Outcome.GIVEN_UP:
        return not is_acknowledged and channel.failing_since_ms is None
    if problem.kind == SystemProblem.Kind.CHANNEL:
        # This report is the only trace of those alerts, so an acknowledgment doesn't stop it.
        has_waited = now_ms - latest.created_ms >= FAILS_MS
        return has_waited and has_lost_alerts(int(problem.subject), latest.created_ms, now_ms)
    needs_reminder = problem.severity == Severity.CRITICAL and not is_acknowledged
    return needs_reminder and latest.outcome == Outcome.SENT and latest.created_ms <= get_reminder_cutoff_ms(now_ms)
