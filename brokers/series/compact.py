"""Moving snapshots into blocks.

Everything is computed first and written in one short transaction per window (brokers.series.spans.write), so that a
process killed at any point leaves what was there before or what is there after, and polling never waits. What is due is
found from the rows alone: there is no watermark that could be wrong.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, product

import numpy as np

from brokers.series import blocks, codec, snapshots, spans
from brokers.series.history_segment import ticks_of
from brokers.series.levels import Level
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot
from brokers.series.snapshots import SnapshotRow
from brokers.series.spans import NewBlock, NewSpan

# Single snapshots are kept at least so long: live pages and the next poll read them.
KEEP_MS = 600_000
# Cells of one metric in memory: as they are stored (1 to 8 bytes a cell), so that each snapshot is unpacked once; and
# as floats: 2 MB, which the caches of a CPU hold.
_STORED_AT_ONCE, _FLOATS_AT_ONCE = 8_000_000, 250_000


@dataclass(frozen=True, slots=True)
class SnapshotLog:
    """The snapshots of a broker that may be moved into blocks, by time; `newest_ms` is the time of its last poll."""

    rows: list[SnapshotRow]
    newest_ms: int


def log_of(broker_id: int) -> SnapshotLog | None:
    """Return a broker's snapshots, None where there are none.

    The newest one and the newest complete one are left out, since the next poll counts on from them.
    """
    stored = Snapshot.objects.filter(broker_id=broker_id).order_by("at_ms", "id")
    rows = [SnapshotRow(*row) for row in stored.values_list("id", "at_ms", "stored_ms", "cadence_ms", "complete")]
    if not rows:
        return None
    newest = max(rows, key=lambda row: row.id)
    last_complete = max((row for row in rows if row.complete), key=lambda row: row.id, default=newest)
    return SnapshotLog([row for row in rows if row.id not in {newest.id, last_complete.id}], newest.at_ms)


def compact(broker_id: int, log: SnapshotLog, start_ms: int, end_ms: int) -> None:
    """Move the snapshots of one window into blocks. Raises ReplacedError where another process was faster."""
    rows = [row for row in log.rows if start_ms <= row.at_ms < end_ms]
    # Earlier versions could store two snapshots of one moment: the later one counts, and both are deleted.
    unique = list({row.at_ms: row for row in rows}.values())
    payloads = _payloads(unique)
    new = [block for kind in Kind for block in _blocks_of(kind, payloads, len(unique))]
    span = NewSpan(Level.RAW, start_ms, end_ms, ticks_of(unique), new)
    spans.write(broker_id, span, snapshots=[row.id for row in rows])


def _blocks_of(kind: Kind, payloads: Sequence[tuple[int, bytes]], samples: int) -> Iterator[NewBlock]:
    """Yield the blocks of one kind of objects."""
    bare = _bare(payloads, kind)
    names = {name for _, payload in payloads for name in codec.columns_of(payload, kind)} - {""}
    slots = np.unique(np.concatenate([codec.EMPTY.slots, *snapshots.distinct_slots(bare)]))
    groups = np.unique(slots // blocks.GROUP).tolist()
    edges = [*np.searchsorted(slots // blocks.GROUP, groups).tolist(), len(slots)]
    builders = [blocks.Builder(slots[begin:end], samples) for begin, end in pairwise(edges)]
    for chunk, name in product(
        _chunks(range(len(groups)), samples, _STORED_AT_ONCE), (blocks.PRESENCE, *sorted(names))
    ):
        metrics = () if name == blocks.PRESENCE else (name,)
        tables = [
            (index, codec.packed(payload, kind, metrics, slots=table.slots) if metrics else table)
            for (index, payload), (_, table) in zip(payloads, bare, strict=True)
        ]
        for part in _chunks(chunk, samples, _FLOATS_AT_ONCE):
            begin = edges[part.start]
            presence, values = snapshots.matrix(samples, tables, slots[begin : edges[part.stop]], metrics)
            column = np.ascontiguousarray(values[name] if metrics else presence)
            for number in part:
                builders[number].add(name, column[edges[number] - begin : edges[number + 1] - begin])
    for group, builder in zip(groups, builders, strict=True):
        yield NewBlock(kind, group, builder.payload(), builder.known)


def _bare(payloads: Sequence[tuple[int, bytes]], kind: Kind) -> list[tuple[int, codec.Packed]]:
    """Return the slots of each payload; those that are the same share one array."""
    tables: list[tuple[int, codec.Packed]] = []
    for index, payload in payloads:
        table = codec.packed(payload, kind, ())
        if tables and np.array_equal(tables[-1][1].slots, table.slots):
            table = tables[-1][1]
        tables.append((index, table))
    return tables


def _payloads(rows: Sequence[SnapshotRow]) -> list[tuple[int, bytes]]:
    """Return the snapshots' payloads by their index in `rows`; what can't be read is a gap."""
    place = {row.id: index for index, row in enumerate(rows)}
    payloads: list[tuple[int, bytes]] = []
    for row_id, payload in Snapshot.objects.filter(id__in=list(place)).values_list("id", "payload").iterator():
        try:
            codec.check(payload)
        except codec.CorruptSnapshotError as error:
            snapshots.logger.warning("Snapshot %s can't be read: %s", row_id, error)
            continue
        payloads.append((place[row_id], bytes(payload)))
    return payloads


def _chunks(groups: range, samples: int, cells: int) -> Iterator[range]:
    many = max(1, cells // max(1, samples * blocks.GROUP))
    for begin in range(0, len(groups), many):
        yield groups[begin : begin + many]
