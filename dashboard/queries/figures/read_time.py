"""When a figure was read that is not of the newest poll: what is read seldom holds until it is read again."""

from __future__ import annotations

import msgspec

from brokers.measures.registry import measure
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind
from dashboard.cells import Cell


def read_ms(snapshot: LatestSnapshot | None, kind: Kind, name: str) -> int | None:
    """Return when a measure was read, in Unix milliseconds; None where it is of the newest snapshot, or not known.

    What is computed from several figures is as old as the oldest of them.
    """
    if snapshot is None:
        return None
    table = snapshot.table(kind)
    spec = measure(kind, name)
    names = (name, *(spec.needs if spec else ()))
    return min((table.read_ms[metric] for metric in names if metric in table.read_ms), default=None)


def with_read_time(cell: Cell, at_ms: int | None) -> Cell:
    """Return a cell that says on hover when its figure was read, where that was before the newest poll."""
    return cell if at_ms is None or cell.unknown else msgspec.structs.replace(cell, read_ms=at_ms)
