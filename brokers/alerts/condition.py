"""When a rule's condition holds for a value, and when it is over. Pure, on arrays; NaN is *unknown* and is neither."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.models import Rule
from brokers.lag.state import ConsumerState

Values = NDArray[np.float64]
Flags = NDArray[np.bool_]

# An alert is over when its condition has been gone for as long as it had to last, within these bounds.
SETTLES_MS, SETTLES_LONGEST_MS = 60_000, 120_000


@dataclass(frozen=True, slots=True)
class Condition:
    """What is compared with what, and for how long it has to be so. One of `above`, `below` and `states` is set."""

    above: float | None = None
    below: float | None = None
    states: frozenset[int] = frozenset()
    clear: float | None = None
    for_ms: int = 0
    # How far ahead the threshold may be reached; 0: the value itself is compared.
    predict_ms: int = 0

    def met(self, values: Values) -> Flags:
        """Tell where the condition holds."""
        with np.errstate(invalid="ignore"):
            if self.above is not None:
                return values > self.above
            if self.below is not None:
                return values < self.below
        return np.isin(values, list(self.states))

    def may_meet(self, low: Values, high: Values) -> Flags:
        """Tell where the condition can have held for a value between two others."""
        possible = self.met(low) | self.met(high)
        for state in self.states:
            possible |= (low <= state) & (state <= high)
        return possible

    def over(self, values: Values) -> Flags:
        """Tell where it is over: the value is at the level to clear or beyond, or the condition no longer holds."""
        with np.errstate(invalid="ignore"):
            if self.clear is not None and self.above is not None:
                return values <= self.clear
            if self.clear is not None and self.below is not None:
                return values >= self.clear
        return ~self.met(values) & ~np.isnan(values)

    def worst(self, first: Values, second: Values) -> Values:
        """Return of two values the one that is further beyond the threshold; the other where one is unknown."""
        return np.fmin(first, second) if self.below is not None else np.fmax(first, second)

    @property
    def settles_ms(self) -> int:
        """For how long it has to be over before the alert ends, so that a value round the threshold fires once."""
        return min(max(self.for_ms, SETTLES_MS), SETTLES_LONGEST_MS)


def condition_of(rule: Rule) -> Condition:
    """Return a stored rule's condition."""
    return Condition(
        above=rule.above,
        below=rule.below,
        states=frozenset(int(ConsumerState[name.upper()]) for name in rule.states),
        clear=rule.clear,
        for_ms=rule.for_ms,
        predict_ms=rule.predict_ms,
    )
