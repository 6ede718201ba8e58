"""Reads current metric values from a broker's latest snapshot.

Derived metrics are computed once per snapshot and then cached.
"""

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.definition import Form, MetricDefinition
from brokers.metrics.derive import compute_latest_slope
from brokers.metrics.derived_metrics import NOW_SPAN_S
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.streams import is_stream

PACE = "pace"
_TURNED = "turned"
_STREAMS = "streams"


def get_metric_column(present: LatestSnapshot, kind: Kind, name: str) -> NDArray[np.float64]:
    """Return a metric's current value for every object of one kind, such as every queue.

    Unknown values are NaN. If the metric doesn't exist, every value is NaN. The array is shared, so don't modify it.
    """
    definition = get_metric_definition(kind, name)
    table = present.table(kind)
    if definition is None or definition.form is not Form.DERIVED:
        return table.get_metric_values(name)
    values = present.memo.get((kind, name))
    if values is None:
        values = present.memo[kind, name] = _compute_derived_column(present, kind, definition)
    return values


def get_metric_value(present: LatestSnapshot, kind: Kind, slot: int, name: str) -> float:
    """Return a metric's current value for one object, or NaN if unknown."""
    row = present.table(kind).find_row(slot)
    return float("nan") if row is None else float(get_metric_column(present, kind, name)[row])


def compute_backlog_growth_rate(present: LatestSnapshot, kind: Kind, span_s: int) -> NDArray[np.float64]:
    """Return how fast each backlog grew in the last `span_s` seconds, in messages per second.

    If a queue's consumer state has just changed, for example to "stalled", the rate covers only the time since that
    change. This keeps the rate consistent with the state, which is displayed next to it.
    """
    key = f"{PACE}.{span_s}"
    paces = present.memo.get((kind, key))
    if paces is None:
        # The window must cover at least two depth reports.
        span_ms = max(1000 * span_s, 2 * _get_statistics_interval_ms(present))
        # The window's first reading can precede it by one poll interval, or by a minute for long windows.
        slack_ms = present.cadence_ms if span_s < 120 else 60_000
        times, totals = present.get_recent_message_counts(kind, span_ms + slack_ms)
        since_ms = _find_state_change_times(present) if kind is Kind.QUEUE else -np.inf
        paces = compute_latest_slope(times, totals, float(span_ms + slack_ms), since_ms)
        if span_s > NOW_SPAN_S and np.isfinite(since_ms).any():
            paces = np.where(np.isfinite(since_ms), compute_backlog_growth_rate(present, kind, NOW_SPAN_S), paces)
        present.memo[kind, key] = paces
    return paces


def _get_statistics_interval_ms(present: LatestSnapshot) -> int:
    every_s = present.table(Kind.BROKER).get_value(0, "statistics_interval")
    return BEAT_MS if np.isnan(every_s) else round(1000 * every_s)


def _find_state_change_times(present: LatestSnapshot) -> NDArray[np.float64]:
    """Return when each queue's consumer state changed, or -inf if it didn't change in the last minute."""
    turned_ms = present.memo.get((Kind.QUEUE, _TURNED))
    if turned_ms is None:
        table = present.table(Kind.QUEUE)
        now = _treat_idle_state_as_ok(table.get_metric_values("consumer_state"))
        turned_ms = np.full(len(now), -np.inf)
        for snapshot in reversed(present.recent):
            if not present.at_ms - 1000 * NOW_SPAN_S <= snapshot.at_ms < present.at_ms:
                continue
            then = _treat_idle_state_as_ok(
                get_metric_values_for_objects(snapshot.table(Kind.QUEUE), table.slots, "consumer_state")
            )
            other = ~np.isnan(then) & ~np.isnan(now) & (then != now)
            turned_ms = np.where(other & np.isinf(turned_ms), float(snapshot.at_ms), turned_ms)
        # The underlying change is reported up to one statistics interval late.
        turned_ms -= _get_statistics_interval_ms(present) - BEAT_MS
        present.memo[Kind.QUEUE, _TURNED] = turned_ms
    return turned_ms


def _treat_idle_state_as_ok(states: NDArray[np.float64]) -> NDArray[np.float64]:
    return np.maximum(states, float(ConsumerState.OK))


def _compute_derived_column(present: LatestSnapshot, kind: Kind, derived: MetricDefinition) -> NDArray[np.float64]:
    table = present.table(kind)
    columns = {name: table.get_metric_values(name) for name in derived.needs}
    if derived.span_s:
        columns[PACE] = compute_backlog_growth_rate(present, kind, derived.span_s)
    if derived.compute is None:  # only derived metrics reach this point, and they all have `compute`
        raise ValueError(f"{derived.name} is not a derived metric")
    values = derived.compute(columns)
    if kind is Kind.QUEUE and derived.name.startswith("drain_time"):
        # Unacked messages are not a backlog if consumers are keeping up and nothing is ready.
        served = (table.get_metric_values("ready") == 0) & (
            table.get_metric_values("consumer_state") == ConsumerState.OK
        )
        values = np.where(served & ~np.isnan(values), 0.0, values)
    if kind is Kind.QUEUE and derived.span_s:
        # A stream has no backlog.
        values = np.where(flag_streams(present), np.nan, values)
    return values


def flag_streams(present: LatestSnapshot) -> NDArray[np.float64]:
    flags = present.memo.get((Kind.QUEUE, _STREAMS))
    if flags is None:
        details = [queue.detail for queue in present.table(Kind.QUEUE).objects]
        streams = set(filter(is_stream, set(details)))
        flags = present.memo[Kind.QUEUE, _STREAMS] = np.fromiter(map(streams.__contains__, details), np.float64)
    return flags
