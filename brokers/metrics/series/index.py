"""Lists a broker's stored snapshots and history periods, without their contents."""

from dataclasses import dataclass

import msgspec

from brokers.core.versions import Version, cache_until_changed
from brokers.metrics.series import sql
from brokers.metrics.series.levels import Level
from brokers.metrics.series.models import Snapshot, Span

_SNAPSHOTS = Version(Snapshot, "COUNT(*)", "MAX(id)", "SUM(at_ms)", where="broker_id = %s")
_SPANS = Version(Span, "COUNT(*)", "MAX(id)", "SUM(end_ms)", where="broker_id = %s")


class SnapshotRow(msgspec.Struct, frozen=True, gc=False):
    """A stored snapshot's metadata, without its payload."""

    id: int
    at_ms: int
    stored_ms: int
    cadence_ms: int
    complete: bool

    @property
    def cache_key(self) -> tuple[int, int, int]:
        return self.id, self.at_ms, self.stored_ms


class SpanRow(msgspec.Struct, frozen=True, gc=False):
    id: int
    start_ms: int
    end_ms: int
    samples: int


@dataclass(frozen=True, slots=True)
class HistoryIndex:
    # In the order in which they were stored.
    snapshots: list[SnapshotRow]
    # Ordered by time.
    spans: dict[Level, list[SpanRow]]

    def list_snapshots(self, start_ms: int, end_ms: int) -> list[SnapshotRow]:
        """Return the snapshots between two times (inclusive), oldest first. Of two with one time, the later counts."""
        rows = {row.at_ms: row for row in self.snapshots if start_ms <= row.at_ms <= end_ms}
        return [rows[at_ms] for at_ms in sorted(rows)]

    def list_spans(self, level: Level, start_ms: int, end_ms: int) -> list[SpanRow]:
        """Return the periods that overlap [start_ms, end_ms)."""
        return [row for row in self.spans[level] if row.end_ms > start_ms and row.start_ms < end_ms]


@cache_until_changed(_SNAPSHOTS, _SPANS)
def load_history_index(broker_id: int) -> HistoryIndex:
    """One query reads both lists, so a poll that is being compacted is in exactly one of them."""
    snapshots = []
    spans: dict[Level, list[SpanRow]] = {level: [] for level in Level}
    for level, row_id, first, second, third, complete in sql.fetch_index_rows(broker_id):
        if level is None:
            snapshots.append(SnapshotRow(row_id, first, second, third, bool(complete)))
        else:
            spans[level].append(SpanRow(row_id, first, second, third))
    snapshots.sort(key=lambda row: row.id)
    for rows in spans.values():
        rows.sort(key=lambda row: row.start_ms)
    return HistoryIndex(snapshots, spans)


def get_newest_snapshot_row(broker_id: int) -> SnapshotRow | None:
    rows = load_history_index(broker_id).snapshots
    return rows[-1] if rows else None
