"""Whether a queue keeps only its newest messages on purpose, and who said so."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass

from brokers.health.models import NewestOnly
from brokers.health.queue_capacity import limit_of
from dashboard import formats
from dashboard.queries.queue_page.visible_queue import VisibleQueue


@dataclass(frozen=True, slots=True)
class Purpose:
    """What the page of a queue that drops its oldest messages says and offers; `marked_at` in the viewer's zone."""

    marked: bool
    who: str = ""
    marked_at: dt.datetime | None = None


def purpose(queue: VisibleQueue, zone: dt.tzinfo) -> Purpose | None:
    """Return whether a queue is marked, None for a queue that loses no message when it is full."""
    limit = limit_of(queue.detail)
    if limit is None or limit.refuses or limit.dead_letters or queue.gone_ms is not None:
        return None
    row = NewestOnly.objects.filter(broker_id=queue.facts.id, vhost=queue.vhost, name=queue.name).first()
    return Purpose(marked=False) if row is None else Purpose(True, row.who, formats.moment(row.at_ms, zone))
