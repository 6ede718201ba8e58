"""Reduces snapshots to the columns and points that current rates and sparklines need, to save memory."""

from collections import deque
from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from brokers.core.clock import HOUR_MS
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.collected import ARCHIVED_BEFORE, COLLECTED_TOTAL
from brokers.metrics.series.current import (
    compute_total_messages,
)
from brokers.metrics.series.metrics import DISCARDED, RATES, STOCKS, Kind, list_stored_metric_names
from brokers.metrics.series.past_snapshots import read_snapshots_at

# A sparkline covers this long, with one point every SPARK_STEP_MS.
SPARK_SPAN_MS = HOUR_MS
SPARK_STEP_MS = 60_000
SPARK_POINTS = SPARK_SPAN_MS // SPARK_STEP_MS + 1
SPARK_COLUMNS = frozenset(
    {*STOCKS, COLLECTED_TOTAL, "published", "acknowledged", "delivered", "confirmed", "connections"}
)
_RECENT_COLUMNS = frozenset({*RATES.values(), *DISCARDED.values(), COLLECTED_TOTAL, ARCHIVED_BEFORE})
# The column with the total message count in reduced snapshots.
TOTAL = "total"


def add_sparkline_point(sparks: deque[Snapshot], snapshot: Snapshot) -> None:
    """Add a snapshot to the sparkline history, which keeps one snapshot per minute.

    A new snapshot normally replaces an earlier one from the same minute. However, some polls skip metrics on purpose,
    and a snapshot from such a poll doesn't replace one that has those metrics.
    """
    point = copy_snapshot_with_selected_columns(snapshot, _select_sparkline_columns, sparks)
    if sparks and sparks[-1].at_ms // SPARK_STEP_MS == snapshot.at_ms // SPARK_STEP_MS:
        if snapshot.complete and any(
            table.columns.keys() - point.table(kind).columns.keys() for kind, table in sparks[-1].tables.items()
        ):
            return
        sparks.pop()
    sparks.append(point)


def load_sparklines_from_blocks(broker_id: int, start_ms: int, end_ms: int) -> list[Snapshot]:
    """Load the snapshots for sparklines from compacted history, one snapshot per minute."""
    ends = range(start_ms // SPARK_STEP_MS * SPARK_STEP_MS + SPARK_STEP_MS, end_ms + SPARK_STEP_MS, SPARK_STEP_MS)
    moments = [min(end, end_ms) - 1 for end in ends]
    by_time: dict[int, dict[Kind, Table]] = {}
    for kind in Kind:
        names = sorted(SPARK_COLUMNS.intersection(list_stored_metric_names(kind)))
        names = [*STOCKS, COLLECTED_TOTAL] if kind is Kind.QUEUE else names
        for moment, snapshot in zip(
            moments, read_snapshots_at(broker_id, kind, names, moments) if names else [], strict=False
        ):
            if snapshot is not None and len(snapshot.table(kind).slots) and moment - snapshot.at_ms < SPARK_STEP_MS:
                by_time.setdefault(snapshot.at_ms, {})[kind] = snapshot.table(kind)
    points: deque[Snapshot] = deque()
    for moment in sorted(by_time):
        points.append(
            copy_snapshot_with_selected_columns(Snapshot(moment, by_time[moment]), _select_sparkline_columns, points)
        )
    return list(points)


def select_columns_to_cache(_kind: Kind, table: Table) -> dict[str, NDArray[np.float64]]:
    kept = {name: values for name, values in table.columns.items() if name in _RECENT_COLUMNS}
    if "consumer_state" in table.columns:
        kept["consumer_state"] = table.columns["consumer_state"].astype(np.float32)
    return kept | _build_total_messages_column(table)


def _build_total_messages_column(table: Table) -> dict[str, NDArray[np.float64]]:
    if "ready" not in table.columns or "unacked" not in table.columns:
        return {}
    return {TOTAL: compute_total_messages(table.columns)}


def _select_sparkline_columns(kind: Kind, table: Table) -> dict[str, NDArray[np.float64]]:
    """Queues keep only their ready and total message counts, as float32 to save memory."""
    total = _build_total_messages_column(table)
    if kind is Kind.QUEUE:
        kept = {"ready": table.columns["ready"]} if "ready" in table.columns else {}
        if COLLECTED_TOTAL in table.columns and not np.isnan(table.columns[COLLECTED_TOTAL]).all():
            kept[COLLECTED_TOTAL] = table.columns[COLLECTED_TOTAL]
        return {name: values.astype(np.float32) for name, values in (kept | total).items()}
    return {name: values for name, values in table.columns.items() if name in SPARK_COLUMNS} | total


def copy_snapshot_with_selected_columns(
    snapshot: Snapshot, columns: Callable[[Kind, Table], dict[str, NDArray[np.float64]]], before: deque[Snapshot]
) -> Snapshot:
    """To save memory, unchanged ID arrays are shared with the previous snapshot, `before[-1]`."""
    last = before[-1].tables if before else {}
    tables = {}
    for kind, table in snapshot.tables.items():
        previous = last.get(kind)
        slots = previous.slots if previous is not None and np.array_equal(previous.slots, table.slots) else table.slots
        tables[kind] = Table(slots, columns(kind, table))
    return Snapshot(snapshot.at_ms, tables, snapshot.complete)
