"""Compacts per-poll snapshots into compressed storage blocks.

Each time window is written in one short transaction, so a crash leaves no partial state and polling never waits.
Progress isn't tracked separately, because any snapshot still in the database has yet to be compacted.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise, product

import numpy as np

from brokers.metrics.series import blocks, codec, snapshots, spans
from brokers.metrics.series.history_segment import build_snapshot_times
from brokers.metrics.series.index import SnapshotRow
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.spans import NewBlock, NewHistoryPeriod

# Snapshots are kept at least this long, because live pages and the next poll read them.
KEEP_MS = 600_000
# The maximum number of values of one metric in memory. The first limit is for stored dtypes (1 to 8 bytes each) and
# lets each snapshot be unpacked once. The second is for floats: 2 MB, which fits in CPU caches.
_STORED_AT_ONCE, _FLOATS_AT_ONCE = 8_000_000, 250_000


@dataclass(frozen=True, slots=True)
class CompactableSnapshots:
    """The snapshots that are ready to be compacted, in time order, and the time of the broker's last poll."""

    rows: list[SnapshotRow]
    newest_ms: int


def load_compactable_snapshots(broker_id: int) -> CompactableSnapshots | None:
    """Return the snapshots that can be compacted, or None if the broker has no snapshots.

    The next poll needs the latest snapshot and the latest snapshot from a fully successful poll, so those are excluded.
    """
    stored = Snapshot.objects.filter(broker_id=broker_id).order_by("at_ms", "id")
    rows = [SnapshotRow(*row) for row in stored.values_list("id", "at_ms", "stored_ms", "cadence_ms", "complete")]
    if not rows:
        return None
    newest = max(rows, key=lambda row: row.id)
    last_complete = max((row for row in rows if row.complete), key=lambda row: row.id, default=newest)
    return CompactableSnapshots([row for row in rows if row.id not in {newest.id, last_complete.id}], newest.at_ms)


def compact_snapshots_in_time_window(broker_id: int, log: CompactableSnapshots, start_ms: int, end_ms: int) -> None:
    """Compact one window's snapshots into blocks. Raises `WindowConflictError` if another process did so first."""
    rows = [row for row in log.rows if start_ms <= row.at_ms < end_ms]
    # Two snapshots can have the same time. The later one is used, and both are deleted.
    unique = list({row.at_ms: row for row in rows}.values())
    payloads = _load_payloads(unique)
    new = [block for kind in Kind for block in _build_blocks(kind, payloads, len(unique))]
    span = NewHistoryPeriod(Level.RAW, start_ms, end_ms, build_snapshot_times(unique), new)
    spans.save_history_period(broker_id, span, snapshots=[row.id for row in rows])


def _build_blocks(kind: Kind, payloads: Sequence[tuple[int, bytes]], samples: int) -> Iterator[NewBlock]:
    """Yield the compressed storage blocks for one kind of object."""
    bare = _decode_object_ids(payloads, kind)
    names = {name for _, payload in payloads for name in codec.list_column_names(payload, kind)} - {""}
    slots = np.unique(np.concatenate([codec.EMPTY.slots, *snapshots.list_object_id_arrays(bare)]))
    groups = np.unique(slots // blocks.GROUP).tolist()
    edges = [*np.searchsorted(slots // blocks.GROUP, groups).tolist(), len(slots)]
    builders = [blocks.BlockBuilder(slots[begin:end], samples) for begin, end in pairwise(edges)]
    for chunk, name in product(
        _split_into_batches(range(len(groups)), samples, _STORED_AT_ONCE),
        (blocks.PRESENCE, *sorted(names)),
    ):
        metrics = () if name == blocks.PRESENCE else (name,)
        tables = [
            (index, codec.decode_packed_table(payload, kind, metrics, slots=table.slots) if metrics else table)
            for (index, payload), (_, table) in zip(payloads, bare, strict=True)
        ]
        for part in _split_into_batches(chunk, samples, _FLOATS_AT_ONCE):
            begin = edges[part.start]
            presence, values = snapshots.build_metric_matrices(
                samples, tables, slots[begin : edges[part.stop]], metrics
            )
            column = np.ascontiguousarray(values[name] if metrics else presence)
            for number in part:
                builders[number].add(name, column[edges[number] - begin : edges[number + 1] - begin])
    for group, builder in zip(groups, builders, strict=True):
        yield NewBlock(kind, group, builder.to_bytes(), builder.known)


def _decode_object_ids(payloads: Sequence[tuple[int, bytes]], kind: Kind) -> list[tuple[int, codec.PackedTable]]:
    """Decode only the object IDs. To save memory, consecutive snapshots with the same IDs share one array."""
    tables: list[tuple[int, codec.PackedTable]] = []
    for index, payload in payloads:
        table = codec.decode_packed_table(payload, kind, ())
        if tables and np.array_equal(tables[-1][1].slots, table.slots):
            table = tables[-1][1]
        tables.append((index, table))
    return tables


def _load_payloads(rows: Sequence[SnapshotRow]) -> list[tuple[int, bytes]]:
    """Return each snapshot's index in `rows` and its payload. Corrupt snapshots are logged and skipped."""
    place = {row.id: index for index, row in enumerate(rows)}
    payloads: list[tuple[int, bytes]] = []
    for row_id, payload in Snapshot.objects.filter(id__in=list(place)).values_list("id", "payload").iterator():
        try:
            codec.validate_payload(payload)
        except codec.CorruptSnapshotError as error:
            snapshots.logger.warning("Snapshot %s can't be read: %s", row_id, error)
            continue
        payloads.append((place[row_id], bytes(payload)))
    return payloads


def _split_into_batches(groups: range, samples: int, cells: int) -> Iterator[range]:
    many = max(1, cells // max(1, samples * blocks.GROUP))
    for begin in range(0, len(groups), many):
        yield groups[begin : begin + many]
