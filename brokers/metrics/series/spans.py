"""Reads and writes the stored periods of metric history (`Span` rows) and their compressed values.

Every write is one short atomic transaction.
"""

import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache

from django.db import IntegrityError, transaction

from brokers.metrics.series import blocks, sql
from brokers.metrics.series.blob_cache import iter_blobs
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.index import SpanRow, load_history_index
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot, Span, Upkeep
from brokers.metrics.series.samples import SampleTimes, build_empty_sample_times
from brokers.metrics.series.snapshots import HistoryMovedError

logger = logging.getLogger(__name__)

# The storage overhead per row for its rowid, keys and index entry (measured on SQLite).
ROW_BYTES = 56


@dataclass(frozen=True, slots=True)
class HistoryPeriodRow:
    """One stored period of history. `packed` holds the encoded sample times, or is empty if they were not loaded."""

    id: int
    level: Level
    start_ms: int
    end_ms: int
    packed: bytes = b""

    @property
    def sample_times(self) -> SampleTimes:
        """Empty if the times are corrupt or were not loaded. The result is cached, so don't modify it."""
        if not self.packed:
            return build_empty_sample_times()
        try:
            polls = decode_and_cache_sample_times(self.packed)
        except CorruptBlockError as error:
            # A corrupt span is treated as a gap.
            logger.warning("Span %s: %s", self.id, error)
            return build_empty_sample_times()
        # `upkeep.delete_history_after` shortens a span without rewriting its blocks.
        if not len(polls) or polls.times_ms[-1] < self.end_ms:
            return polls
        return polls.select_samples(slice(int(polls.times_ms.searchsorted(self.end_ms))))


# The same spans are read repeatedly. Two days of polls are about 40 spans of up to 12 kB.
@lru_cache(maxsize=2048)
def decode_and_cache_sample_times(packed: bytes) -> SampleTimes:
    """Decode stored sample times and cache the result. Raises CorruptBlockError."""
    return blocks.decode_sample_times(packed)


@dataclass(frozen=True, slots=True)
class NewBlock:
    """An encoded block of metric values, ready to be stored. `known` counts the values that are not NaN."""

    kind: Kind
    group: int
    payload: bytes
    known: int


@dataclass(frozen=True, slots=True)
class NewHistoryPeriod:
    """A period of history that has been computed and is ready to be stored."""

    level: Level
    start_ms: int
    end_ms: int
    ticks: SampleTimes
    blocks: Sequence[NewBlock]


class WindowConflictError(Exception):
    """Another process has already stored history for the same time range."""


def list_history_periods(
    broker_id: int, start_ms: int, end_ms: int, levels: Iterable[Level] = tuple(Level)
) -> list[HistoryPeriodRow]:
    """Return the periods that overlap [start_ms, end_ms), by resolution and time. Raises `HistoryMovedError`."""
    index = load_history_index(broker_id)
    return load_sample_times(
        [(level, row) for level in sorted(levels) for row in index.list_spans(level, start_ms, end_ms)]
    )


def load_sample_times(rows: Sequence[tuple[Level, SpanRow]]) -> list[HistoryPeriodRow]:
    """Raises `HistoryMovedError` if a period has been merged or deleted."""
    packed = dict(iter_blobs({row.id: ("times", row.id, row.start_ms) for _, row in rows}, sql.iter_sample_times))
    if len(packed) < len(rows):
        raise HistoryMovedError
    return [HistoryPeriodRow(row.id, level, row.start_ms, row.end_ms, packed[row.id]) for level, row in rows]


def iter_blocks(span_ids: Sequence[int], kind: Kind, groups: Sequence[int]) -> Iterator[tuple[int, int, bytes]]:
    """Yield (period ID, object group, payload). Raises `HistoryMovedError` if a period has been merged or deleted."""
    if not span_ids or not groups:
        return
    without_blocks = set(span_ids)
    for row in sql.iter_block_rows(span_ids, str(kind), groups):
        without_blocks.discard(row[0])
        yield row
    if without_blocks:
        check_history_periods_exist(list(without_blocks))


def check_history_periods_exist(span_ids: Sequence[int]) -> None:
    """Raise `HistoryMovedError` if any of these history periods has been merged or deleted."""
    if Span.objects.filter(id__in=span_ids).count() < len(span_ids):
        raise HistoryMovedError


def save_history_period(
    broker_id: int, span: NewHistoryPeriod, *, snapshots: Sequence[int] = (), replaces: Sequence[int] = ()
) -> None:
    """Atomically store a period of history, and delete the snapshots and periods that it replaces.

    Raises `WindowConflictError`, without changing anything, if another process stored the same period first.
    """
    # Encode before taking the lock.
    row = Span(
        broker_id=broker_id,
        level=int(span.level),
        start_ms=span.start_ms,
        end_ms=span.end_ms,
        ticks=blocks.encode_sample_times(span.ticks),
        samples=len(span.ticks),
        known=sum(block.known for block in span.blocks),
        stored_bytes=sum(len(block.payload) + ROW_BYTES for block in span.blocks),
    )
    try:
        with transaction.atomic():
            # Only one process may write a broker's spans at a time. On SQLite, the transaction itself is the lock.
            list(Upkeep.objects.select_for_update().filter(broker_id=broker_id).values_list("pk"))
            written = Span.objects.filter(
                broker_id=broker_id, level=row.level, end_ms__gt=span.start_ms, start_ms__lt=span.end_ms
            )
            deleted, _ = Snapshot.objects.filter(id__in=snapshots).delete()
            _, replaced = Span.objects.filter(id__in=replaces).delete()
            if deleted < len(snapshots) or replaced.get(Span._meta.label, 0) < len(replaces) or written.exists():  # noqa: SLF001
                raise WindowConflictError
            row.save(force_insert=True)
            sql.insert_blocks(row.pk, ((str(block.kind), block.group, block.payload) for block in span.blocks))
    except IntegrityError as error:
        # Another process wrote the window, or the broker was removed.
        raise WindowConflictError from error
