"""Reading and writing spans with their blocks; every write is one short transaction that either happens or does not."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache

from django.db import IntegrityError, transaction

from brokers.series import blocks, sql
from brokers.series.columns import CorruptBlockError
from brokers.series.levels import Level
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot, Span, Upkeep
from brokers.series.samples import SampleTimes, no_ticks

logger = logging.getLogger(__name__)

# A row's own bytes beside its payload: rowid, keys, the entry in the index [measured on SQLite].
ROW_BYTES = 56


@dataclass(frozen=True, slots=True)
class SpanRow:
    """A span without its blocks; `packed` are its samples as they are stored, empty where they were not asked for."""

    id: int
    level: Level
    start_ms: int
    end_ms: int
    packed: bytes = b""

    @property
    def ticks(self) -> SampleTimes:
        """Return the samples; none where they were not asked for or can't be read. Not to be written into."""
        if not self.packed:
            return no_ticks()
        try:
            ticks = unpacked_ticks(self.packed)
        except CorruptBlockError as error:
            # A gap, as if nothing had been stored.
            logger.warning("Span %s: %s", self.id, error)
            return no_ticks()
        # `upkeep.drop_after` shortens a span without writing its blocks again.
        count = int(ticks.times_ms.searchsorted(self.end_ms))
        return ticks if count == len(ticks) else ticks.part(slice(count))


# Readers open the same spans again and again. Two days of polls are 288 spans of 1 to 2 kB.
@lru_cache(maxsize=2048)
def unpacked_ticks(packed: bytes) -> SampleTimes:
    """Return the samples of a span, which never change, from memory where they were asked for lately.

    Raises CorruptBlockError.
    """
    return blocks.decode_ticks(packed)


@dataclass(frozen=True, slots=True)
class NewBlock:
    """A block to be written, and how many known values it holds."""

    kind: Kind
    group: int
    payload: bytes
    known: int


@dataclass(frozen=True, slots=True)
class NewSpan:
    """A span to be written, all of it computed."""

    level: Level
    start_ms: int
    end_ms: int
    ticks: SampleTimes
    blocks: Sequence[NewBlock]


class ReplacedError(Exception):
    """Another process wrote the same window first."""


def spans_between(broker_id: int, start_ms: int, end_ms: int, levels: Iterable[Level] = tuple(Level)) -> list[SpanRow]:
    """Return the spans whose windows touch [start_ms, end_ms), by level and time."""
    rows = sql.span_rows(broker_id, start_ms, end_ms, [int(level) for level in levels])
    return [SpanRow(row_id, Level(level), start, end, bytes(packed)) for row_id, level, start, end, packed in rows]


def write(broker_id: int, span: NewSpan, *, snapshots: Sequence[int] = ()) -> None:
    """Store a span, and delete the snapshots that it now holds, by their ids. All or nothing.

    Raises ReplacedError where another process was faster: nothing is changed then.
    """
    # Computed before others have to wait.
    row = Span(
        broker_id=broker_id,
        level=int(span.level),
        start_ms=span.start_ms,
        end_ms=span.end_ms,
        ticks=blocks.encode_ticks(span.ticks),
        samples=len(span.ticks),
        known=sum(block.known for block in span.blocks),
        stored_bytes=sum(len(block.payload) + ROW_BYTES for block in span.blocks),
    )
    try:
        with transaction.atomic():
            # One writes a broker's spans at a time. (On SQLite the transaction itself is that lock.)
            list(Upkeep.objects.select_for_update().filter(broker_id=broker_id).values_list("pk"))
            written = Span.objects.filter(
                broker_id=broker_id, level=row.level, end_ms__gt=span.start_ms, start_ms__lt=span.end_ms
            )
            deleted, _ = Snapshot.objects.filter(id__in=snapshots).delete()
            if deleted < len(snapshots) or written.exists():
                raise ReplacedError
            row.save(force_insert=True)
            sql.insert_blocks(row.pk, ((str(block.kind), block.group, block.payload) for block in span.blocks))
    except IntegrityError as error:
        # The window was written by somebody else meanwhile, or the broker was removed.
        raise ReplacedError from error
