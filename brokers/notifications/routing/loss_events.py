"""Lets the notification about a deleted or purged queue replace the "Ended" of that queue's problems."""

from collections import defaultdict
from collections.abc import Sequence

from django.db import transaction

from brokers.alerts.models import Notification, Recipient
from brokers.findings.endings import End, find_endings
from brokers.metrics.series.metrics import Kind
from brokers.notifications.due_check import get_open_recipients
from brokers.notifications.routing.audience import AUTOMATED_CHANNELS
from brokers.registry.slots import BATCH

# A problem ends within this time of the event that ends it.
_SAME_EVENT_MS = 300_000


def select_emptied_queues(over: Sequence[Recipient]) -> list[Recipient]:
    """Return those of a group's ended rows whose queue was deleted or purged. Programs get every ending."""
    rows = [row for row in over if row.kind == Kind.QUEUE and not row.is_event and not row.failure_group_id]
    if not rows or rows[0].channel.kind in AUTOMATED_CHANNELS:
        return []
    ends = {row: End(row.kind, row.vhost, row.name, row.ended_ms or 0) for row in rows}
    endings = find_endings(rows[0].broker_id, set(ends.values()))
    return [row for row in rows if ends[row] in endings]


def get_incident_queue(row: Recipient) -> tuple[str, str]:
    return row.vhost, row.source_queue or row.name


def close_reported_incidents(
    emptied: Sequence[Recipient], over: Sequence[Recipient], still: Sequence[Recipient], now_ms: int
) -> None:
    """Close each queue's symptoms if all are over and the channel got the loss event. Pagers close with the event."""
    ongoing = set(map(get_incident_queue, still))
    # Purging the dead letters isn't what ended their source's failure.
    ended = [row for row in emptied if row.source_queue in {"", row.name} and get_incident_queue(row) not in ongoing]
    if not ended:
        return
    with transaction.atomic():
        events = _lock_delivered_events(ended)
        reported: dict[Recipient, list[Recipient]] = defaultdict(list)
        for row in over:
            if row.kind == Kind.QUEUE and (event := events.get(get_incident_queue(row))):
                row.closed_ms = now_ms
                reported[event].append(row)
        shared = {name for row in (*over, *still) if row.closed_ms is None for name in row.incidents}
        for event, rows in reported.items():
            names = [name for row in rows for name in row.incidents if name not in shared]
            event.incidents = list(dict.fromkeys([*names, *event.incidents]))
            event.save(update_fields=["incidents"])
            Recipient.objects.bulk_update(rows, ["closed_ms"], batch_size=BATCH)


def _lock_delivered_events(ended: Sequence[Recipient]) -> dict[tuple[str, str], Recipient]:
    """Return the loss event that the rows' channel got about each of their queues."""
    events = get_open_recipients().filter(
        broker_id=ended[0].broker_id,
        channel_id=ended[0].channel_id,
        is_event=True,
        is_loss=True,
        notification__outcome=Notification.Outcome.SENT,
    )
    by_object = {
        (one.kind, one.vhost, one.name): one for one in events.select_for_update(of=["self"]).order_by("began_ms")
    }
    by_queue: dict[tuple[str, str], Recipient] = {}
    for row in ended:
        for key in ((row.kind, row.vhost, row.name), ("vhost", row.vhost, row.vhost), ("broker", "", "")):
            event = by_object.get(key)
            if event and abs((row.ended_ms or 0) - event.began_ms) <= _SAME_EVENT_MS:
                by_queue.setdefault(get_incident_queue(row), event)
    return by_queue
