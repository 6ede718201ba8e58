"""Reads the metrics of queues, vhosts and brokers so that they include collected messages."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import numpy as np

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.derive import Values
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.series.codec import CorruptSnapshotError, list_column_names
from brokers.metrics.series.collected import COLLECTED, SUBSTITUTES, include_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.read import DEFAULT_POINTS, SeriesByObject


def get_column_with_collected(snapshot: LatestSnapshot, kind: Kind, name: str) -> Values:
    key, get_queue_column = (kind, f"{name}.with_collected"), partial(get_metric_column, snapshot, Kind.QUEUE)
    if key in snapshot.memo:
        return snapshot.memo[key]
    if kind is Kind.QUEUE:
        values = include_collected(get_queue_column, name)
    else:
        values = get_metric_column(snapshot, kind, name)
        if name in SUBSTITUTES:
            rows, contains = _find_collected_queues(snapshot, kind, snapshot.table(kind).slots.tolist())
            values = values + contains @ _compute_archive_share(get_queue_column, name)[rows]
    snapshot.memo[key] = values
    return values


def get_value_with_collected(snapshot: LatestSnapshot, kind: Kind, slot: int, name: str) -> float:
    row = snapshot.table(kind).find_row(slot)
    return float("nan") if row is None else float(get_column_with_collected(snapshot, kind, name)[row])


def read_metrics_with_collected(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    names: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
    points: int = DEFAULT_POINTS,
    context_ms: int | None = None,
    is_collecting: bool | None = None,
) -> SeriesByObject:
    """Like `read_metrics_by_object`. Passing whether the broker has collected queues saves a query."""
    read = partial(read_metrics_by_object, broker_id, step_ms=step_ms, points=points, context_ms=context_ms)
    extra = {SUBSTITUTES[name] for name in names if name in SUBSTITUTES}
    if extra and is_collecting is None:
        is_collecting = len(slots) == 1 or _has_collected_metrics(broker_id)
    if not (extra and is_collecting):
        return read(kind, slots, names, start_ms, end_ms)
    if kind is not Kind.QUEUE:
        totals = read(kind, slots, names, start_ms, end_ms)
        read_queues = partial(read, Kind.QUEUE, start_ms=start_ms, end_ms=end_ms)
        return _add_archive_to_totals(broker_id, kind, totals, read_queues)
    series = read(kind, slots, sorted({*names, *extra}), start_ms, end_ms)

    def combine(columns: dict[str, Values]) -> dict[str, Values]:
        return {name: include_collected(columns.__getitem__, name) for name in names}

    return replace(series, values=combine(series.values), low=combine(series.low), high=combine(series.high))


def _add_archive_to_totals(
    broker_id: int, kind: Kind, totals: SeriesByObject, read_queues: Callable[[list[int], list[str]], SeriesByObject]
) -> SeriesByObject:
    if (snapshot := get_latest_snapshot(broker_id)) is None:
        return totals
    rows, contains = _find_collected_queues(snapshot, kind, totals.slots.tolist())
    if not contains.any():
        return totals
    names = totals.values.keys() & SUBSTITUTES.keys()
    slots = snapshot.table(Kind.QUEUE).slots[rows].tolist()
    queues = read_queues(slots, sorted(names | {SUBSTITUTES[name] for name in names}))
    # A poll can be stored between the two reads.
    times = np.searchsorted(queues.times_ms[:-1], totals.times_ms)

    def add(sums: dict[str, Values], parts: dict[str, Values]) -> dict[str, Values]:
        shares = {name: _compute_archive_share(parts.__getitem__, name)[:, times] for name in names}
        return sums | {name: sums[name] + contains @ share for name, share in shares.items()}

    low, high = add(totals.low, queues.low), add(totals.high, queues.high)
    return replace(totals, values=add(totals.values, queues.values), low=low, high=high)


def _find_collected_queues(snapshot: LatestSnapshot, kind: Kind, slots: Sequence[int]) -> tuple[list[int], Values]:
    """Return the rows of the collected queues, and a matrix of which of them each vhost or broker contains."""
    queues = snapshot.table(Kind.QUEUE)
    rows = np.flatnonzero(queues.get_metric_values(COLLECTED) >= 0).tolist()
    if kind is Kind.BROKER:
        return rows, np.ones((len(slots), len(rows)))
    vhost_ids = {vhost.name: vhost.slot for vhost in snapshot.table(Kind.VHOST).objects}
    homes = [vhost_ids.get(queues.objects[row].vhost, -1) for row in rows]
    return rows, np.equal.outer(slots, homes).astype(np.float64)


def _compute_archive_share(get_column: Callable[[str], Values], name: str) -> Values:
    """Return what the archive adds to each queue's metric."""
    return np.nan_to_num(get_column(SUBSTITUTES[name]) - get_column(name))


def _has_collected_metrics(broker_id: int) -> bool:
    payload = Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("payload", flat=True).first()
    try:
        return payload is not None and COLLECTED in list_column_names(bytes(payload), Kind.QUEUE)
    except CorruptSnapshotError:
        return True  # Reading the metrics is correct for any broker, and only slower.
