"""Forgetting objects that are gone, with their history: names that never return must not pile up.

An object that is gone is forgotten once nothing of its history is kept. One that lived for less than an hour, as queues
for a single answer do, is forgotten after two days, and its history with it. Slots are not given again, so that no
history is ever taken for another object's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import numpy as np
from django.db import transaction
from django.db.models import F, Q, QuerySet

from brokers.by_broker import ByBroker
from brokers.registry.models import BrokerObject
from brokers.series import blocks
from brokers.series.columns import CorruptBlockError
from brokers.series.levels import Level
from brokers.series.models import Block, Span, Upkeep
from brokers.series.retention import Retention

_HOUR_MS = 3_600_000
SHORT_LIFE_MS = _HOUR_MS
SHORT_LIVED_KEPT_MS = 48 * _HOUR_MS
# Objects that are forgotten in one step: others wait for some 30 ms.
_AT_ONCE = 500
# The last full hour of which nothing is left to forget, by broker: saves a look at all objects every minute.
_done: ByBroker[int] = ByBroker()


def steps(broker_id: int, retention: Retention, now_ms: int) -> Iterator[Callable[[], object]]:
    """Yield what there is to do, some hundred objects a step."""
    hour = now_ms // _HOUR_MS
    if _done.get(broker_id) == hour:
        return
    while due(broker_id, retention, now_ms).exists():
        yield partial(forget, broker_id, retention, now_ms)
    _done[broker_id] = hour


def due(broker_id: int, retention: Retention, now_ms: int) -> QuerySet[BrokerObject]:
    """Return the objects that are to be forgotten, as of the last full hour."""
    hour_ms = now_ms // _HOUR_MS * _HOUR_MS
    longest_ms = max(retention.lasts_ms(level) for level in Level)
    short = Q(gone_ms__lte=hour_ms - SHORT_LIVED_KEPT_MS, gone_ms__lt=F("first_seen_ms") + SHORT_LIFE_MS)
    return BrokerObject.objects.filter(short | Q(gone_ms__lte=hour_ms - longest_ms), broker_id=broker_id)


def forget(broker_id: int, retention: Retention, now_ms: int) -> int:
    """Forget some of what is due, and return how many objects it were."""
    rows = due(broker_id, retention, now_ms).order_by("kind", "slot")[:_AT_ONCE]
    objects = list(rows.values_list("id", "kind", "slot", "first_seen_ms", "gone_ms"))
    lives: dict[tuple[str, int], tuple[int, int]] = {}
    for _, kind, slot, began_ms, gone_ms in objects:
        ended_ms = gone_ms or began_ms  # all that is due is gone
        first, last = lives.get((kind, slot // blocks.GROUP), (began_ms, ended_ms))
        lives[kind, slot // blocks.GROUP] = min(first, began_ms), max(last, ended_ms)
    # Without a row nobody can ask for the history, should this process end before that is deleted.
    BrokerObject.objects.filter(id__in=[row_id for row_id, *_ in objects]).delete()
    for (kind, group), (began_ms, ended_ms) in lives.items():
        _forget_history(broker_id, kind, group, began_ms, ended_ms)
    return len(objects)


def _forget_history(broker_id: int, kind: str, group: int, began_ms: int, ended_ms: int) -> None:
    """Take what is known of no object any more out of the blocks of a group that touch a stretch of time."""
    first, last = group * blocks.GROUP, (group + 1) * blocks.GROUP
    with transaction.atomic():
        list(Upkeep.objects.select_for_update().filter(broker_id=broker_id).values_list("pk"))
        remaining = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, slot__gte=first, slot__lt=last)
        slots = np.array(remaining.values_list("slot", flat=True), dtype=np.uint32)
        spans = Span.objects.filter(broker_id=broker_id, end_ms__gt=began_ms, start_ms__lte=ended_ms + _HOUR_MS)
        for block in Block.objects.filter(span__in=spans, kind=kind, group=group).select_related("span"):
            left = _only(block, slots)
            if left == block.payload:
                continue
            freed = len(block.payload) - len(left)
            if left:
                Block.objects.filter(id=block.pk).update(payload=left)
            else:
                block.delete()
            # How many values it held is not told: as many as is usual for its size.
            span = block.span
            part = min(1.0, freed / max(1, span.stored_bytes))
            Span.objects.filter(id=span.pk).update(
                stored_bytes=max(0, span.stored_bytes - freed), known=int(span.known * (1 - part))
            )


def _only(block: Block, slots: np.ndarray) -> bytes:
    """Return a block with these objects alone, empty where it has none of them."""
    payload = bytes(block.payload)
    if not len(slots):
        return b""
    try:
        stored = blocks.decode(payload, block.group)
        rows = np.flatnonzero(np.isin(stored.slots, slots))
        if len(rows) == len(stored.slots):
            return payload
        builder = blocks.Builder(stored.slots[rows], stored.samples)
        for name in stored.names():
            builder.add(name, stored.column(name, rows.tolist()))
    except CorruptBlockError:
        return payload  # a gap, as it was
    return builder.payload() if len(rows) else b""
