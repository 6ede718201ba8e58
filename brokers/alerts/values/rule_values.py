"""Reads the metric samples that alert rules are evaluated on.

Live evaluation and backtests share this module, so their results match. Older history has only one sample per minute,
which is that minute's most extreme value.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial, reduce

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.aggregation import Aggregate, Aggregator, sum_known_objects
from brokers.alerts.evaluation.condition import Condition, Values
from brokers.alerts.evaluation.state_machine import COUNTS_MOST_MS
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule, is_alertable_metric
from brokers.alerts.rules.selection import THE_RULE, merge_object_ids
from brokers.alerts.values import broker_outages
from brokers.alerts.values.problem_flags import PROBLEMS, compute_problem_flags
from brokers.alerts.values.samples import MetricSamples
from brokers.core.arrays import Slots
from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.derive import compute_rolling_slope
from brokers.metrics.read import UnknownMetricError, read_metrics_by_object
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.index import load_history_index
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import SeriesByObject
from brokers.metrics.usual_range.method import compute_ratio_to_usual_bound
from brokers.metrics.usual_range.read import get_usual_range_for_objects
from brokers.status.summary import summarize_snapshot

# In live evaluation, this much earlier history is enough to compute most rates.
LIVE_MS = 30_000
# A forecast is a line fitted to the last hour, recomputed every minute.
LINE_MS, LINE_STEP_MS = HOUR_MS, 60_000
# A step with one poll has that poll's rate, which overlaps its neighbors. Mixing such steps with others distorts a sum.
_SHORTEST_STEP_MS = 20_000
_OBJECTS_PER_READ = 3_000


@dataclass(slots=True)
class RuleSampleReader:
    """Reads a broker's metric samples for evaluating alert rules.

    The time range excludes `after_ms` and includes `until_ms`. If `one_poll` is true, only the samples from the latest
    poll are returned. Readers of consecutive ranges can share an `aggregator`, which saves reading each window again.
    """

    broker_id: int
    after_ms: int
    until_ms: int
    one_poll: bool = False
    # Whether the broker has collected queues, if that is known.
    is_collecting: bool | None = None
    aggregator: Aggregator = field(default_factory=Aggregator)
    step_ms: int = 1
    _read: dict[Kind, SeriesByObject] = field(default_factory=dict)
    _aggregated: dict[Aggregate, MetricSamples] = field(default_factory=dict)

    def prefetch_metrics(self, rules: Sequence[tuple[CompiledRule, Slots]]) -> None:
        """Load the metrics for all the given rules, with one read per kind of object."""
        stored = [(rule, slots) for rule, slots in rules if len(slots) and _is_rule_based_on_stored_metrics(rule)]
        for kind in Kind:
            if of_kind := [(rule, slots) for rule, slots in stored if rule.scope.kind is kind]:
                names = sorted({name for rule, _ in of_kind for name in _list_inputs(rule)})
                self._read[kind] = self._read_metrics(kind, merge_object_ids(slots for _, slots in of_kind), names)
        aggregated = [(rule, slots) for rule, slots in stored if rule.condition.is_aggregated]
        self._aggregated = self._aggregate(self.aggregator, aggregated)
        # One read per metric at the start of each hour, instead of one per rule.
        usual: dict[tuple[Kind, str], list[Slots]] = {}
        for rule, slots in rules:
            if rule.condition.usual and is_alertable_metric(rule.scope.kind, rule.measure):
                usual.setdefault((rule.scope.kind, rule.measure), []).append(slots)
        for (kind, name), parts in usual.items():
            get_usual_range_for_objects(
                self.broker_id, kind, merge_object_ids(parts), name, self.after_ms, self.until_ms
            )

    def read_samples(self, rule: CompiledRule, slots: Slots) -> MetricSamples:
        """Return the samples to evaluate a rule on. Raises UnknownMetricError."""
        kind, name = rule.scope.kind, rule.measure
        if not is_alertable_metric(kind, name):
            raise UnknownMetricError(f"Unknown {kind} metric {name!r}.")
        if not len(slots):
            # Alerts for deleted objects resolve at the next poll.
            rows = load_history_index(self.broker_id).list_snapshots(self.after_ms + 1, self.until_ms)
            polled = [row.at_ms for row in rows]
            return MetricSamples(np.array(polled, np.int64), slots, np.empty((0, len(polled))))
        if name == STALENESS:
            return read_downtime_samples(self.broker_id, self.after_ms, self.until_ms)
        if (kind, name) in PROBLEMS:
            return self._read_problem_flags(kind, slots, name)
        if rule.condition.predict_ms:
            forecast = self._read_forecast(kind, slots, name, rule.condition.predict_ms)
            if rule.condition.sum:
                return MetricSamples(forecast.times_ms, THE_RULE, sum_known_objects(forecast.values[None])[0])
            return forecast
        if rule.condition.peak_window_ms:
            return self._read_window_ratios(rule, slots)
        moments = self._read_aggregate(rule, slots) if rule.condition.is_aggregated else self._read_plain(rule, slots)
        if rule.condition.usual and len(moments.times_ms):
            values = compute_ratios_to_usual_range(self.broker_id, rule, moments, self.after_ms, self.until_ms)
            moments = MetricSamples(moments.times_ms, slots, values)
        return moments.drop_all_but_latest_sample() if self.one_poll else moments

    def _read_plain(self, rule: CompiledRule, slots: Slots) -> MetricSamples:
        series = self._get_series(rule.scope.kind, slots, [rule.measure])
        values = pick_worst_values(rule.condition, series, rule.measure)
        return MetricSamples(series.times_ms, series.slots, values).select_objects(slots)

    def _read_aggregate(self, rule: CompiledRule, slots: Slots) -> MetricSamples:
        aggregate = Aggregate.from_rule(rule)
        samples = self._aggregated.get(aggregate) or self._aggregate(Aggregator(), [(rule, slots)])[aggregate]
        return samples if rule.condition.sum else samples.select_objects(slots)

    def _aggregate(
        self, aggregator: Aggregator, rules: Sequence[tuple[CompiledRule, Slots]]
    ) -> dict[Aggregate, MetricSamples]:
        wanted = aggregator.select_rules(rules)
        aggregator.catch_up(wanted, self.after_ms, self._read_earlier_history)
        samples = {}
        for aggregate, slots in wanted.items():
            series = self._get_series(aggregate.kind, slots, aggregate.inputs)
            samples[aggregate] = aggregator.add_samples(aggregate, series, slots)
        return samples

    def _read_earlier_history(
        self, kind: Kind, slots: Slots, names: Sequence[str], after_ms: int, step_ms: int
    ) -> SeriesByObject:
        earlier = RuleSampleReader(
            self.broker_id, after_ms, self.after_ms, is_collecting=self.is_collecting, step_ms=step_ms
        )
        # Reading takes many times the memory of its result, which needs no minimums and maximums.
        values: dict[str, list[Values]] = {name: [] for name in names}
        is_short = self.after_ms - after_ms <= LIVE_MS
        for part in np.array_split(slots, 1 if is_short else len(slots) // _OBJECTS_PER_READ + 1):
            series = earlier._read_metrics(kind, part, names)
            for name in names:
                values[name].append(series.values[name])
        joined = {name: np.concatenate(parts) for name, parts in values.items()}
        return SeriesByObject(slots, series.times_ms, joined, joined, joined, step_ms)

    def _get_series(self, kind: Kind, slots: Slots, names: Sequence[str]) -> SeriesByObject:
        series = self._read.get(kind)
        if series is None or not series.values.keys() >= set(names):
            return self._read_metrics(kind, slots, names)
        return series

    def _read_problem_flags(self, kind: Kind, slots: Slots, name: str) -> MetricSamples:
        """Problems have no history, so the result has only the latest poll."""
        snapshot = get_latest_snapshot(self.broker_id)
        if snapshot is None or not self.after_ms < snapshot.at_ms <= self.until_ms:
            return MetricSamples(np.empty(0, np.int64), slots, np.empty((len(slots), 0)))
        values = compute_problem_flags(snapshot, kind, name, slots)
        return MetricSamples(np.array([snapshot.at_ms], np.int64), slots, values[:, None])

    def _read_metrics(self, kind: Kind, slots: Slots, names: Sequence[str]) -> SeriesByObject:
        """Metrics that are computed over a time window get a separate query, because they need older data."""
        paces = [
            name
            for name in names
            if (definition := get_metric_definition(kind, name)) is not None and definition.span_s
        ]
        others = [name for name in names if name not in paces]
        series = self._read_new_samples(kind, slots, paces or others)
        if paces and others:
            more = self._read_new_samples(kind, slots, others)
            series.values.update(more.values)
            series.low.update(more.low)
            series.high.update(more.high)
        return series

    def _read_new_samples(self, kind: Kind, slots: Slots, names: Sequence[str]) -> SeriesByObject:
        """Return the samples after `after_ms`. The one at that time is read only to detect missing data."""
        chosen, live = slots.tolist(), self.until_ms - self.after_ms <= LIVE_MS
        ask = partial(
            read_metrics_with_collected,
            self.broker_id,
            kind,
            chosen,
            names,
            self.after_ms,
            self.until_ms,
            step_ms=self.step_ms if self.step_ms >= _SHORTEST_STEP_MS else 1,
            is_collecting=self.is_collecting,
        )
        series = ask(context_ms=LIVE_MS) if live else ask()
        if live and any(np.isnan(column).all(axis=0).any() for column in series.values.values()):
            # Rarely polled counters need more history.
            series = ask()
        later = series.times_ms > self.after_ms
        values, low, high = (
            {name: column[:, later] for name, column in each.items()}
            for each in (series.values, series.low, series.high)
        )
        return SeriesByObject(
            series.slots, series.times_ms[later], values, low, high, series.step_ms, series.resolution_ms
        )

    def _read_window_ratios(self, rule: CompiledRule, slots: Slots) -> MetricSamples:
        """Return the rate in the window's busiest minute at the end of each minute, as a multiple of what is usual."""
        times = np.arange(self.after_ms // MINUTE_MS + 1, self.until_ms // MINUTE_MS + 1, dtype=np.int64) * MINUTE_MS
        if not len(times):
            return MetricSamples(times, slots, np.empty((len(slots), 0)))
        starts, lead_ms = times - rule.condition.peak_window_ms, COUNTS_MOST_MS - MINUTE_MS
        period = int(starts[0]) - lead_ms, int(times[-1]) - 1
        series = read_metrics_by_object(
            self.broker_id, rule.scope.kind, slots.tolist(), (rule.measure,), *period, step_ms=MINUTE_MS
        )
        values, add_up = series.values[rule.measure], partial(_sum_between, series.times_ms)
        known = (~np.isnan(values)).astype(np.float64)
        # The rate is unknown during a gap in the data, and until the data reaches back to the window's start.
        is_covered = add_up(known, times - MINUTE_MS, times) * add_up(known, starts - lead_ms, starts + MINUTE_MS) > 0
        offsets = range(0, rule.condition.peak_window_ms, MINUTE_MS)
        busiest = reduce(np.maximum, (add_up(values, starts + ms, starts + ms + MINUTE_MS) for ms in offsets))
        rates = MetricSamples(times, slots, np.where(is_covered, busiest, np.nan))
        ratios = compute_ratios_to_usual_range(self.broker_id, rule, rates, self.after_ms, self.until_ms)
        return MetricSamples(times, slots, ratios)

    def _read_forecast(self, kind: Kind, slots: Slots, name: str, predict_ms: int) -> MetricSamples:
        """Return, for each minute, the value predicted `predict_ms` later from the trend of the preceding hour."""
        first, last = (moment // LINE_STEP_MS * LINE_STEP_MS for moment in (self.after_ms, self.until_ms))
        if first == last:
            return MetricSamples(np.empty(0, np.int64), slots, np.empty((len(slots), 0)))
        series = read_metrics_with_collected(
            self.broker_id, kind, slots.tolist(), (name,), first - LINE_MS, last - 1, step_ms=LINE_STEP_MS
        )
        values = series.values[name]
        ahead = values + compute_rolling_slope(series.times_ms, values, float(LINE_MS)) * predict_ms / 1000.0
        # A minute's forecast is available once the minute ends. If it has two samples, the later one is used.
        times = series.times_ms // LINE_STEP_MS * LINE_STEP_MS + LINE_STEP_MS
        chosen = np.flatnonzero((times > self.after_ms) & (np.diff(times, append=times[-1:] + 1) > 0))
        return MetricSamples(times[chosen], slots, ahead[:, chosen])


def compute_ratios_to_usual_range(
    broker_id: int, rule: CompiledRule, moments: MetricSamples, start_ms: int, end_ms: int
) -> Values:
    """Return multiples of the usual range's upper bound, or lower for a "below" rule. Raises UnknownMetricError."""
    metric, below = get_metric_definition(rule.scope.kind, rule.measure), rule.condition.below is not None
    if metric is None:
        raise UnknownMetricError(f"The metric {rule.measure!r} has no usual range.")
    usual = get_usual_range_for_objects(broker_id, rule.scope.kind, moments.slots, rule.measure, start_ms, end_ms)
    low, high = usual.get_bounds_at(moments.times_ms)
    return compute_ratio_to_usual_bound(moments.values, low if below else high, metric.unit, below=below)


def drop_stalls_of_own_reads(broker_id: int, states: MetricSamples) -> MetricSamples:
    """A queue's consumer state is unknown while it is stalled only because Warren is reading it."""
    is_stalled = states.values == ConsumerState.STALLED
    snapshot = get_latest_snapshot(broker_id) if is_stalled.any() else None
    if snapshot is None:
        return states
    is_held = np.isin(states.slots, list(summarize_snapshot(snapshot).held))
    return MetricSamples(states.times_ms, states.slots, np.where(is_stalled & is_held[:, None], np.nan, states.values))


def read_downtime_samples(broker_id: int, after_ms: int, until_ms: int) -> MetricSamples:
    """Return a time series of how many seconds the broker had been unresponsive."""
    moments = list(broker_outages.iter_downtime_samples(broker_id, after_ms, until_ms))
    times, values = [at_ms for at_ms, _ in moments], [seconds for _, seconds in moments]
    return MetricSamples(np.array(times, np.int64), np.zeros(1, np.uint32), np.array([values], np.float64))


def _sum_between(
    times_ms: NDArray[np.int64], values: Values, starts: NDArray[np.int64], ends: NDArray[np.int64]
) -> Values:
    """Return the sum of each row's known values in each interval, which excludes its end."""
    totals = np.pad(np.nancumsum(values, axis=1), ((0, 0), (1, 0)))
    sums: Values = totals[:, np.searchsorted(times_ms, ends)] - totals[:, np.searchsorted(times_ms, starts)]
    return sums


def _is_rule_based_on_stored_metrics(rule: CompiledRule) -> bool:
    kind, name = rule.scope.kind, rule.measure
    return (
        name != STALENESS
        and (kind, name) not in PROBLEMS
        and is_alertable_metric(kind, name)
        and not (rule.condition.predict_ms or rule.condition.peak_window_ms)
    )


def _list_inputs(rule: CompiledRule) -> tuple[str, ...]:
    return Aggregate.from_rule(rule).inputs if rule.condition.is_aggregated else (rule.measure,)


def pick_worst_values(rule: Condition, series: SeriesByObject, name: str) -> Values:
    """Return each time bucket's worst value. A `usual` rule gets the average, because its range is from averages."""
    if rule.usual:
        return series.values[name]
    return series.low[name] if rule.below is not None else series.high[name]
