"""Lets the notification about a deleted or purged queue replace the "Ended" of that queue's problems."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from django.db import transaction

from brokers.alerts.models import Notification, Recipient
from brokers.notifications.audience import AUTOMATED_CHANNELS
from brokers.notifications.due_check import get_open_recipients
from brokers.problems.endings import End, find_endings
from brokers.registry.slots import BATCH
from brokers.series.metrics import Kind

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


def close_reported_rows(emptied: Sequence[Recipient], group: Sequence[Recipient], now_ms: int) -> None:
    """Close the rows whose channel got the loss event. The pager incidents that only they have close with the event."""
    if not emptied:
        return
    events = get_open_recipients().filter(
        broker_id=emptied[0].broker_id,
        channel_id=emptied[0].channel_id,
        is_event=True,
        is_loss=True,
        notification__outcome=Notification.Outcome.SENT,
    )
    with transaction.atomic():
        by_object = {(one.kind, one.vhost, one.name): one for one in events.select_for_update(of=["self"])}
        reported: dict[Recipient, list[Recipient]] = defaultdict(list)
        for row in emptied:
            for key in ((row.kind, row.vhost, row.name), ("vhost", row.vhost, row.vhost), ("broker", "", "")):
                event = by_object.get(key)
                if event and abs((row.ended_ms or 0) - event.began_ms) <= _SAME_EVENT_MS:
                    row.closed_ms = now_ms
                    reported[event].append(row)
                    break
        shared = {name for row in group if row.closed_ms is None for name in row.incidents}
        for event, rows in reported.items():
            names = [name for row in rows for name in row.incidents if name not in shared]
            event.incidents = list(dict.fromkeys([*names, *event.incidents]))
            event.save(update_fields=["incidents"])
            Recipient.objects.bulk_update(rows, ["closed_ms"], batch_size=BATCH)
