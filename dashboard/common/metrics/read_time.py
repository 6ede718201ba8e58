"""Reports when a metric was last read, for metrics that are not read on every poll."""

import msgspec

from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from dashboard.core.cells import Cell


def get_metric_last_read_time_ms(snapshot: LatestSnapshot | None, kind: Kind, name: str) -> int | None:
    """Return when a metric that some polls skip was last read, in Unix milliseconds.

    For a metric that is calculated from others, return the oldest of their read times. Return None if every poll
    reads the metric or the time is unknown.
    """
    if snapshot is None:
        return None
    table = snapshot.table(kind)
    spec = get_metric_definition(kind, name)
    names = (name, *(spec.needs if spec else ()))
    return min((table.read_ms[metric] for metric in names if metric in table.read_ms), default=None)


def add_read_time_to_tooltip(cell: Cell, at_ms: int | None) -> Cell:
    """Add the time at which a cell's value was read to its tooltip, unless the value or the time is unknown."""
    return cell if at_ms is None or cell.unknown else msgspec.structs.replace(cell, read_ms=at_ms)
