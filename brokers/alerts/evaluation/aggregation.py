"""Computes the sums and window averages that rules compare.

A sum is computed first, and then averaged. A ratio is computed last, from the sums and averages of its two parts.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.condition import Values
from brokers.alerts.evaluation.state_machine import look_up_values_by_id
from brokers.alerts.rules.compiled_rule import CompiledRule
from brokers.alerts.rules.selection import THE_RULE, RuleScope, merge_object_ids
from brokers.alerts.values.samples import MetricSamples
from brokers.core.arrays import Flags, Slots
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import SeriesByObject

# A window's history is read in this many steps.
_HISTORY_STEPS: Final = 60
_SHARED_READ_MS: Final = 90_000

# Takes the kind, the object IDs, the metrics, the start, which is excluded, and the step. It reads up to a fixed end.
ReadHistory = Callable[[Kind, Slots, Sequence[str], int, int], SeriesByObject]
# The window starts at the nearest checkpoint. Many objects get fewer checkpoints, which bounds the memory.
_FEWEST_CHECKPOINTS: Final = 30
_MOST_CHECKPOINTS: Final = 720
_CHECKPOINT_VALUES: Final = 300_000
# Keeps the average of a constant from crossing a threshold with the same value.
_DECIMALS: Final = 6


@dataclass(frozen=True, slots=True)
class _Totals:
    """For each object, the integral of its values up to `at_ms`, and the time in which it had a value."""

    at_ms: int
    slots: Slots
    integral: Values
    # Wraps around after 49 days, which doesn't affect a difference.
    known_ms: NDArray[np.uint32]

    def select_objects(self, slots: Slots) -> _Totals:
        if slots is self.slots:
            return self
        integral = np.stack([look_up_values_by_id(slots, self.slots, row, 0.0) for row in self.integral])
        return _Totals(self.at_ms, slots, integral, look_up_values_by_id(slots, self.slots, self.known_ms, 0))


class MovingAverage:
    """Averages one or more inputs, such as the two parts of a ratio, over the time in which all of them are known.

    A sample stands for the time since the previous one. The average is NaN if the newest sample is, or if less than
    half of the window has data.
    """

    def __init__(self, window_ms: int, slots: Slots, inputs: int = 1) -> None:
        self.window_ms = window_ms
        self._now = _Totals(0, slots, np.zeros((inputs, len(slots))), np.zeros(len(slots), np.uint32))
        self._was_known: Flags = np.zeros(len(slots), np.bool_)
        self._added_ms = np.zeros(len(slots), np.int64)
        self._checkpoints: deque[_Totals] = deque()

    @property
    def at_ms(self) -> int:
        """The time of the newest sample, or 0."""
        return self._now.at_ms

    def set_objects(self, slots: Slots) -> None:
        """Change which objects are averaged. A new object starts without history."""
        before = self._now.slots
        if np.array_equal(slots, before):
            return
        self._was_known = look_up_values_by_id(slots, before, self._was_known, False)
        self._added_ms = look_up_values_by_id(slots, before, self._added_ms, self.at_ms)
        self._now = self._now.select_objects(slots)

    def add_sample(self, at_ms: int, values: Values) -> Values:
        """Add a newer sample, and return the averages. Both have a row per input and a column per object."""
        now = self._now
        is_known = np.asarray(~np.isnan(values).any(axis=0))
        counts = is_known & self._was_known
        elapsed_ms = min(at_ms - now.at_ms, self.window_ms)
        self._now = now = _Totals(
            at_ms,
            now.slots,
            now.integral + np.where(counts, values, 0.0) * elapsed_ms,
            now.known_ms + counts * np.uint32(elapsed_ms),
        )
        self._was_known = is_known
        start = self._find_window_start()
        self._add_checkpoint()
        # An object that left and came back has older totals, which no longer apply.
        is_continuous = self._added_ms < start.at_ms
        known_ms = now.known_ms - start.known_ms * is_continuous
        is_covered = is_known & (known_ms >= self.window_ms // 2)
        integral = now.integral - start.integral * is_continuous
        covered_ms = np.where(is_covered, known_ms, np.nan)
        averages: Values = np.round(integral / covered_ms, _DECIMALS)
        return averages

    def _find_window_start(self) -> _Totals:
        checkpoints, start_ms = self._checkpoints, self.at_ms - self.window_ms
        if not checkpoints:
            return self._now
        while len(checkpoints) > 1 and checkpoints[1].at_ms - start_ms <= start_ms - checkpoints[0].at_ms:
            checkpoints.popleft()
        checkpoints[0] = checkpoints[0].select_objects(self._now.slots)
        return checkpoints[0]

    def _add_checkpoint(self) -> None:
        count = min(max(_CHECKPOINT_VALUES // max(len(self._now.slots), 1), _FEWEST_CHECKPOINTS), _MOST_CHECKPOINTS)
        if not self._checkpoints or self.at_ms - self._checkpoints[-1].at_ms >= self.window_ms // count:
            self._checkpoints.append(self._now)


class Aggregate(NamedTuple):
    """What one or more rules compare. `summed` is the selection to add up, or None to keep the objects apart."""

    kind: Kind
    measure: str
    window_ms: int
    summed: RuleScope | None

    @classmethod
    def from_rule(cls, rule: CompiledRule) -> Aggregate:
        return cls(rule.scope.kind, rule.measure, rule.condition.window_ms, rule.scope if rule.condition.sum else None)

    @property
    def inputs(self) -> tuple[str, ...]:
        metric = get_metric_definition(self.kind, self.measure)
        return metric.needs if metric and metric.compute and metric.unit == "ratio" else (self.measure,)

    def select_inputs(self, series: SeriesByObject, slots: Slots) -> Values:
        """Return the samples by input, object and time. A sum has one object."""
        rows = slice(None) if len(slots) == len(series.slots) else np.searchsorted(series.slots, slots)
        selected = [series.values[name][rows] for name in self.inputs]
        inputs = np.stack(selected)
        return inputs if self.summed is None else sum_known_objects(inputs)

    def combine_inputs(self, inputs: Values) -> Values:
        metric = get_metric_definition(self.kind, self.measure)
        if len(inputs) == 1 or metric is None or metric.compute is None:
            values: Values = inputs[0]
            return values
        return metric.compute(dict(zip(self.inputs, inputs, strict=True)))


def sum_known_objects(inputs: Values) -> Values:
    """Add up the objects that have a value for every input. The sum is NaN if there is none."""
    is_known = ~np.isnan(inputs).any(axis=0)
    sums = np.where(is_known, inputs, 0.0).sum(axis=1, keepdims=True)
    return np.where(is_known.any(axis=0), sums, np.nan)


def drop_inconclusive_sums(rule: CompiledRule, sums: MetricSamples) -> MetricSamples:
    """A sum that lacks a queue is only a lower bound, so it is unknown unless it already exceeds the threshold."""
    is_lower_bound = len(Aggregate.from_rule(rule).inputs) == 1 and "growth" not in rule.measure
    is_conclusive = (sums.values > (rule.condition.threshold or 0)) & is_lower_bound
    return MetricSamples(sums.times_ms, sums.slots, np.where(is_conclusive, sums.values, np.nan))


@dataclass(slots=True)
class Aggregator:
    """Keeps one broker's moving averages between evaluations, so that each poll is read only once.

    This is only a cache. It fills in from the stored history whatever another process evaluated in the meantime.
    """

    _averages: dict[Aggregate, MovingAverage] = field(default_factory=dict)
    _scopes: dict[Aggregate, set[RuleScope]] = field(default_factory=dict)

    def select_rules(self, rules: Sequence[tuple[CompiledRule, Slots]]) -> dict[Aggregate, Slots]:
        """Return the objects that each aggregate needs, and forget the averages that these rules can't use."""
        selections: dict[Aggregate, dict[RuleScope, Slots]] = {}
        for rule, slots in rules:
            selections.setdefault(Aggregate.from_rule(rule), {})[rule.scope] = slots
        # A new scope can add objects that already have a history.
        self._averages = {
            aggregate: average
            for aggregate, average in self._averages.items()
            if aggregate in selections and self._scopes[aggregate].issuperset(selections[aggregate])
        }
        self._scopes = {aggregate: set(own) for aggregate, own in selections.items()}
        return {aggregate: merge_object_ids(own.values()) for aggregate, own in selections.items()}

    def catch_up(self, wanted: dict[Aggregate, Slots], after_ms: int, read: ReadHistory) -> None:
        """Bring the averages up to `after_ms`, at which `read` ends."""
        behind: dict[tuple[Kind, int, str], list[Aggregate]] = {}
        for aggregate, slots in wanted.items():
            if not aggregate.window_ms:
                continue
            start_ms = after_ms - aggregate.window_ms - aggregate.window_ms // _HISTORY_STEPS
            rows = slots if aggregate.summed is None else THE_RULE
            average = self._averages.get(aggregate)
            if average is None or not start_ms <= average.at_ms <= after_ms:
                self._averages[aggregate] = MovingAverage(aggregate.window_ms, rows, len(aggregate.inputs))
            else:
                average.set_objects(rows)
                start_ms = average.at_ms
            # Reading a long time of all metrics at once would take too much memory.
            part = aggregate.measure if after_ms - start_ms > _SHARED_READ_MS else ""
            if start_ms < after_ms:
                behind.setdefault((aggregate.kind, start_ms, part), []).append(aggregate)
        for (kind, start_ms, _), group in behind.items():
            step_ms = max(1, (after_ms - start_ms) // _HISTORY_STEPS)
            names = sorted({name for aggregate in group for name in aggregate.inputs})
            series = read(kind, merge_object_ids(wanted[aggregate] for aggregate in group), names, start_ms, step_ms)
            for aggregate in group:
                self.add_samples(aggregate, series, wanted[aggregate])

    def add_samples(self, aggregate: Aggregate, series: SeriesByObject, slots: Slots) -> MetricSamples:
        """Return the aggregate at each time in `series`, which must follow what was added before."""
        inputs = aggregate.select_inputs(series, slots)
        if aggregate.window_ms:
            average = self._averages[aggregate]
            if aggregate.measure == "growth":
                # The first growth after a gap covers that gap.
                inputs[..., :-1] = np.where(np.isnan(inputs[..., :-1]), inputs[..., 1:], inputs[..., :-1])
            for place, at_ms in enumerate(series.times_ms.tolist()):
                inputs[..., place] = average.add_sample(at_ms, inputs[..., place])
        rows = slots if aggregate.summed is None else THE_RULE
        return MetricSamples(series.times_ms, rows, aggregate.combine_inputs(inputs))
