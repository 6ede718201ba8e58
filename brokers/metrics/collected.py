"""Reads queue metrics so that they include collected messages."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.derive import Values
from brokers.metrics.read import SeriesByObject, read_metrics_by_object
from brokers.metrics.series.codec import CorruptSnapshotError, list_column_names
from brokers.metrics.series.collected import COLLECTED, SUBSTITUTES, include_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.read import DEFAULT_POINTS


def get_column_with_collected(snapshot: LatestSnapshot, kind: Kind, name: str) -> Values:
    key = kind, f"{name}.with_collected"
    if key not in snapshot.memo:
        snapshot.memo[key] = include_collected(partial(get_metric_column, snapshot, kind), name)
    return snapshot.memo[key]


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
    read = partial(
        read_metrics_by_object, broker_id, kind, slots, step_ms=step_ms, points=points, context_ms=context_ms
    )
    extra = {SUBSTITUTES[name] for name in names if name in SUBSTITUTES and kind is Kind.QUEUE}
    if extra and is_collecting is None:
        is_collecting = len(slots) == 1 or _has_collected_metrics(broker_id)
    if not (extra and is_collecting):
        return read(names, start_ms, end_ms)
    series = read(sorted({*names, *extra}), start_ms, end_ms)

    def combine(columns: dict[str, Values]) -> dict[str, Values]:
        return {name: include_collected(columns.__getitem__, name) for name in names}

    return replace(series, values=combine(series.values), low=combine(series.low), high=combine(series.high))


def _has_collected_metrics(broker_id: int) -> bool:
    payload = Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("payload", flat=True).first()
    try:
        return payload is not None and COLLECTED in list_column_names(bytes(payload), Kind.QUEUE)
    except CorruptSnapshotError:
        return True  # Reading the metrics is correct for any broker, and only slower.
