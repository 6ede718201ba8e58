"""Purges the records and history of objects that no longer exist on the broker.

This keeps temporary queues from accumulating in the database. An object is normally purged once all of its history has
expired. An object that existed for less than an hour is purged sooner, two days after its deletion. The IDs of purged
objects are never reused.
"""

from collections.abc import Callable, Iterator
from functools import partial

import numpy as np
from django.db import transaction

from brokers.core.by_broker import BrokerCache
from brokers.core.clock import HOUR_MS
from brokers.metrics.series import blocks
from brokers.metrics.series.blob_cache import clear_blob_cache
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block, Span, Upkeep
from brokers.metrics.series.retention import Retention
from brokers.registry.models import SHORT_LIVED, BrokerObject

SHORT_LIVED_KEPT_MS = 48 * HOUR_MS
# Number of objects removed per step. A step blocks other writers for about 30 ms.
_AT_ONCE = 500
# The last fully processed hour for each broker, which avoids scanning all objects every minute.
_done: BrokerCache[int] = BrokerCache()


def iter_cleanup_tasks(broker_id: int, retention: Retention, now_ms: int) -> Iterator[Callable[[], object]]:
    """Yield callables that each remove one batch of expired objects."""
    hour = now_ms // HOUR_MS
    if _done.get(broker_id) == hour:
        return
    while find_expired_objects(broker_id, retention, now_ms):
        yield partial(delete_batch_of_expired_objects, broker_id, retention, now_ms)
    _done[broker_id] = hour


def find_expired_objects(
    broker_id: int, retention: Retention, now_ms: int
) -> list[tuple[int, str, int, int, int | None]]:
    """Return the next batch of objects to purge, as (row ID, kind, object ID, first seen, deletion time).

    Ages are measured from the start of the current hour, so the result changes only hourly.
    """
    hour_ms = now_ms // HOUR_MS * HOUR_MS
    longest_ms = max(retention.get_duration_ms(level) for level in Level)
    rows = BrokerObject.objects.filter(broker_id=broker_id).values_list(
        "id", "kind", "slot", "first_seen_ms", "gone_ms"
    )
    short = rows.filter(SHORT_LIVED, gone_ms__lte=hour_ms - SHORT_LIVED_KEPT_MS)
    # An OR, or leaving out the kinds, would read every deleted object.
    old = [rows.filter(kind=kind, gone_ms__lte=hour_ms - longest_ms) for kind in Kind]
    batches = (list(expired.order_by("gone_ms")[:_AT_ONCE]) for expired in (short, *old))
    return next(filter(None, batches), [])


def delete_batch_of_expired_objects(broker_id: int, retention: Retention, now_ms: int) -> int:
    """Delete one batch of expired objects with their history, and return how many were deleted."""
    objects = find_expired_objects(broker_id, retention, now_ms)
    lives: dict[tuple[str, int], tuple[int, int]] = {}
    for _, kind, slot, began_ms, gone_ms in objects:
        ended_ms = gone_ms or began_ms  # expired objects always have `gone_ms`
        first, last = lives.get((kind, slot // blocks.GROUP), (began_ms, ended_ms))
        lives[kind, slot // blocks.GROUP] = min(first, began_ms), max(last, ended_ms)
    # Delete the objects first, so that any history left by a crash is unreachable.
    BrokerObject.objects.filter(id__in=[row_id for row_id, *_ in objects]).delete()
    for (kind, group), (began_ms, ended_ms) in lives.items():
        _prune_deleted_objects_from_blocks(broker_id, kind, group, began_ms, ended_ms)
        clear_blob_cache()
    return len(objects)


def _prune_deleted_objects_from_blocks(broker_id: int, kind: str, group: int, began_ms: int, ended_ms: int) -> None:
    first, last = group * blocks.GROUP, (group + 1) * blocks.GROUP
    with transaction.atomic():
        list(Upkeep.objects.select_for_update().filter(broker_id=broker_id).values_list("pk"))
        remaining = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, slot__gte=first, slot__lt=last)
        slots = np.array(remaining.values_list("slot", flat=True), dtype=np.uint32)
        spans = Span.objects.filter(broker_id=broker_id, end_ms__gt=began_ms, start_ms__lte=ended_ms + HOUR_MS)
        for block in Block.objects.filter(span__in=spans, kind=kind, group=group).select_related("span"):
            left = _reencode_block_with_given_objects(block, slots)
            if left == block.payload:
                continue
            freed = len(block.payload) - len(left)
            if left:
                Block.objects.filter(id=block.pk).update(payload=left)
            else:
                block.delete()
            # The number of removed values is unknown, so estimate it from the freed bytes.
            span = block.span
            part = min(1.0, freed / max(1, span.stored_bytes))
            Span.objects.filter(id=span.pk).update(
                stored_bytes=max(0, span.stored_bytes - freed), known=int(span.known * (1 - part))
            )


def _reencode_block_with_given_objects(block: Block, slots: np.ndarray) -> bytes:
    """Return a block's payload re-encoded with only the object IDs in `slots`, or b"" if none remain."""
    payload = bytes(block.payload)
    if not len(slots):
        return b""
    try:
        stored = blocks.decode_block(payload, block.group)
        rows = np.flatnonzero(np.isin(stored.slots, slots))
        if len(rows) == len(stored.slots):
            return payload
        builder = blocks.BlockBuilder(stored.slots[rows], stored.samples)
        for name in stored.list_column_names():
            builder.add(name, stored.read_column(name, rows.tolist()))
    except CorruptBlockError:
        return payload  # leave a corrupt block unchanged
    return builder.to_bytes() if len(rows) else b""
