"""Evaluates a rule's condition on arrays of values. NaN is neither met nor back to normal."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.models import OnMissing, Rule
from brokers.core.arrays import Flags
from brokers.core.clock import MINUTE_MS
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind

Values = NDArray[np.float64]

# An alert resolves after its condition has been clear for the rule's `for` duration, clamped to this range.
SETTLES_MS, SETTLES_LONGEST_MS = 60_000, 120_000
# Longer than the time to settle, so that one burst of normal size resolves an alert.
LONGEST_PEAK_WINDOW_MS = 300_000


@dataclass(frozen=True, slots=True)
class Condition:
    """A rule's condition, and how long it must hold. Exactly one of `above`, `below` and `states` is set."""

    above: float | None = None
    below: float | None = None
    states: frozenset[int] = frozenset()
    clear: float | None = None
    for_ms: int = 0
    # How far ahead to forecast the value, or 0 to compare the current value.
    predict_ms: int = 0
    # The thresholds are multiples of the usual range: `above` of its upper bound, `below` of its lower bound.
    usual: bool = False
    # Each value is that of the busiest minute in this time, which counts toward `for_ms`.
    peak_window_ms: int = 0
    # Each value is the average over this time.
    window_ms: int = 0
    # The value is the sum of all selected objects.
    sum: bool = False
    on_missing: OnMissing = OnMissing.KEEP
    resolve_after_ms: int | None = None

    @property
    def threshold(self) -> float | None:
        return self.below if self.above is None else self.above

    @property
    def is_aggregated(self) -> bool:
        return self.sum or self.window_ms > 0

    @property
    def fires_if_gone(self) -> bool:
        return self.on_missing in {OnMissing.FIRE_IF_GONE, OnMissing.FIRE}

    @property
    def acts_on_no_data(self) -> bool:
        return self.on_missing in {OnMissing.RESOLVE, OnMissing.FIRE}

    def is_met(self, values: Values) -> Flags:
        with np.errstate(invalid="ignore"):
            if self.above is not None:
                return values > self.above
            if self.below is not None:
                return values < self.below
        return np.isin(values, list(self.states))

    def can_be_met_within_range(self, low: Values, high: Values) -> Flags:
        """Return, for each range from `low` to `high`, whether any value in it meets the condition."""
        possible = self.is_met(low) | self.is_met(high)
        for state in self.states:
            possible |= (low <= state) & (state <= high)
        return possible

    def is_back_to_normal(self, values: Values) -> Flags:
        """With a recovery threshold (`clear`), a value is normal only once it is back at that level. NaN never is."""
        with np.errstate(invalid="ignore"):
            if self.clear is not None and self.above is not None:
                return values <= self.clear
            if self.clear is not None and self.below is not None:
                return values >= self.clear
        return ~self.is_met(values) & ~np.isnan(values)

    def pick_worse_values(self, first: Values, second: Values) -> Values:
        """Return the lower of each pair for a "below" rule, otherwise the higher. NaN is ignored."""
        return np.fmin(first, second) if self.below is not None else np.fmax(first, second)

    @property
    def resolve_delay_ms(self) -> int:
        """How long the condition must stay clear before the alert resolves. This prevents flapping."""
        if self.resolve_after_ms is not None:
            return self.resolve_after_ms
        return min(max(self.for_ms, SETTLES_MS), SETTLES_LONGEST_MS)


def build_condition(rule: Rule) -> Condition:
    return Condition(
        above=rule.above,
        below=rule.below,
        states=frozenset(int(ConsumerState[name.upper()]) for name in rule.states),
        clear=rule.clear,
        for_ms=rule.for_ms,
        predict_ms=rule.predict_ms,
        usual=rule.usual,
        peak_window_ms=get_peak_window_ms(rule),
        window_ms=rule.window_ms,
        sum=rule.sum,
        on_missing=OnMissing(rule.on_missing),
        resolve_after_ms=rule.resolve_after_ms,
    )


def get_peak_window_ms(rule: Rule) -> int:
    """Return the time in which a rule looks for the busiest minute, or 0.

    A rate is zero between bursts, so the current rate alone would never resolve an alert.
    """
    if not rule.usual or rule.below is None or rule.window_ms:
        return 0
    metric = get_metric_definition(Kind(rule.kind), rule.measure)
    if metric is None or not metric.unit.endswith("/s"):
        return 0
    return min(rule.for_ms // MINUTE_MS * MINUTE_MS, LONGEST_PEAK_WINDOW_MS)
