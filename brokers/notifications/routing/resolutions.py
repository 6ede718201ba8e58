"""Sends "resolved" notifications to the channels that were notified about a problem."""

from collections.abc import Sequence
from functools import partial

from django.db.models import Min, OuterRef, Q, QuerySet, Subquery
from msgspec.structs import replace

from brokers.alerts.models import Alert, AlertPhase, Hold, Notification, Recipient
from brokers.core.large_tables import match_unindexed
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.due_check import get_open_recipients
from brokers.notifications.message import Message
from brokers.notifications.outbox import enqueue_resolved_notification
from brokers.notifications.routing.firing import AGAIN_MS
from brokers.notifications.routing.labels import add_labels
from brokers.notifications.routing.loss_events import (
    close_reported_incidents,
    get_incident_queue,
    select_emptied_queues,
)
from brokers.notifications.text import layout
from brokers.notifications.text.plain_message import build_plain_message
from brokers.notifications.text.resolved_message import build_resolved_message, is_leftover
from brokers.problems.optional_text import OptionalText
from brokers.problems.queue_incidents import RELATED_MS
from brokers.problems.tracking import GRACE_MS

RESOLUTION_PART = "Resolution routing"
# While others in the group still fire, resolutions are batched for this long.
ENDS_WAIT_MS = 180_000


def record_ended_alerts() -> None:
    """Copy the end time of each resolved alert to its recipients."""
    # Not a join: during a storm of alerts, PostgreSQL's outdated statistics make a join quadratic.
    alert = Alert.objects.filter(match_unindexed("state", AlertPhase.ENDED), pk=OuterRef("alert_id"))
    end_ms = Subquery(alert.values("ended_ms"))
    ended = get_open_recipients().alias(end_ms=end_ms).filter(ended_ms=None, end_ms__isnull=False)
    if ended.exists():
        ended.update(ended_ms=end_ms)


def notify_about_resolutions(now_ms: int) -> int:
    """Queue the resolutions that are due, and return how many were queued."""
    notified = get_open_recipients().exclude(sent_ms=None)
    is_over = Q(alert__isnull=False, ended_ms__isnull=False) | Q(ended_ms__lte=now_ms - GRACE_MS)
    is_over &= ~Q(hold=Hold.SUPERSEDED)
    _close_unsent(get_open_recipients().filter(is_over, sent_ms=None), now_ms)
    groups = notified.filter(is_over).values_list("broker_id", "group", "channel_id").annotate(Min("ended_ms"))
    count = 0
    for broker_id, group, channel_id, first_ms in list(groups.order_by("group", "channel_id")):
        own = Q(broker_id=broker_id, group=group, channel_id=channel_id)
        notify = partial(_notify_about_group, own, is_over, first_ms or now_ms, now_ms)
        count += run_part(RESOLUTION_PART, broker_id, notify, default=0)
    return count


def _notify_about_group(own: Q, is_over: Q, first_ms: int, now_ms: int) -> int:
    """Queue the resolution of one group on one channel, unless it should wait for more members."""
    notified = get_open_recipients().filter(own).exclude(sent_ms=None)
    if notified.exclude(is_over).exists():
        recent = Recipient.objects.filter(own, closed_ms__range=(now_ms - AGAIN_MS + 1, now_ms))
        if abs(now_ms - first_ms) < ENDS_WAIT_MS or recent.exists():
            return 0
    over = list(notified.filter(is_over).order_by("pk").prefetch_related("broker"))
    still = list(notified.exclude(is_over))
    emptied = select_emptied_queues(over)
    close_reported_incidents(emptied, over, still, now_ms)
    over = [row for row in over if row.closed_ms is None]
    recovering = _find_recovering_queues(over, still, now_ms)
    # Confirming a loss can take longer than noticing that the queue's problem is gone.
    unconfirmed = {get_incident_queue(row) for row in emptied if abs(now_ms - (row.ended_ms or 0)) < ENDS_WAIT_MS}
    waiting = {row for row in over if get_incident_queue(row) in unconfirmed}
    # A rule's alert is resolved when its own condition ends.
    waiting |= {row for row in over if not row.alert_id and (row.vhost, row.source_queue) in recovering}
    rows = [row for row in over if row not in waiting]
    if not rows:
        return 0
    still += waiting
    alerts = layout.load_alerts(rows)
    message = build_resolution(rows, alerts, still, now_ms)
    rule = alerts[0].rule if alerts else None
    return enqueue_resolved_notification(message, rows, broker_id=rows[0].broker_id, rule=rule)


def _find_recovering_queues(over: Sequence[Recipient], still: Sequence[Recipient], now_ms: int) -> set[tuple[str, str]]:
    """Return the queues whose ended symptoms wait for the others, so that the incident ends with one notification."""
    recent = [row for row in over if abs(now_ms - (row.ended_ms or 0)) < RELATED_MS]
    return layout.list_source_queues(recent) & layout.list_source_queues([row for row in still if not is_leftover(row)])


def _close_unsent(rows: QuerySet[Recipient], now_ms: int) -> None:
    """Keep only the rows that explain why a resolved problem was never sent."""
    if rows.exists():
        rows.filter(~Q(cause="") | Q(hold__in=[Hold.SILENCED, Hold.ACKNOWLEDGED])).update(closed_ms=now_ms)
        rows.delete()


def build_resolution(
    rows: Sequence[Recipient], alerts: Sequence[Alert], still: Sequence[Recipient], now_ms: int, ending: str = ""
) -> Message:
    """Return the message for the resolved `rows` of a group. A pager's incident stays open if `still` shares it."""
    open_incidents = {name for row in still for name in row.incidents[-1:]}
    incidents = dict.fromkeys(name for row in rows for name in row.incidents if name not in open_incidents)
    still_count = len({row.evidence_id for row in still})
    first = rows[0]
    build = partial(build_resolved_message, rows, alerts, still, now_ms, ending)
    message = OptionalText.RESOLUTION.build(first.broker_id, build, default=None)
    if message is None:
        # Without the details, it is unknown whether the problems recovered.
        message = build_plain_message(Notification.Kind.RESOLVED, "Ended", first.title, first.broker.name, rows, now_ms)
    return replace(add_labels(message, rows), incidents=tuple(incidents), still=still_count)
