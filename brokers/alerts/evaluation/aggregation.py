"""Computes the sums and window averages that rules compare.

A sum is computed first, and then averaged. A ratio is computed last, from the sums and averages of its two parts.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np

from brokers.alerts.evaluation.condition import Values
from brokers.alerts.evaluation.moving_average import MovingAverage
from brokers.alerts.evaluation.state_machine import Slots
from brokers.alerts.rules.compiled_rule import CompiledRule
from brokers.alerts.rules.selection import THE_RULE, RuleScope, merge_object_ids
from brokers.alerts.values.samples import MetricSamples
from brokers.metrics.read import SeriesByObject
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind

# A window's history is read in this many steps.
_HISTORY_STEPS: Final = 60
_SHARED_READ_MS: Final = 90_000

# Takes the kind, the object IDs, the metrics, the start, which is excluded, and the step. It reads up to a fixed end.
ReadHistory = Callable[[Kind, Slots, Sequence[str], int, int], SeriesByObject]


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
        inputs = np.stack([series.values[name][rows] for name in self.inputs])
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
    threshold = rule.condition.below if rule.condition.above is None else rule.condition.above
    is_lower_bound = len(Aggregate.from_rule(rule).inputs) == 1 and "growth" not in rule.measure
    is_conclusive = (sums.values > (threshold or 0)) & is_lower_bound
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
