"""A time-weighted moving average for many objects, which costs the same for each sample however long its window is."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.condition import Flags, Values
from brokers.alerts.evaluation.state_machine import Slots, look_up_values_by_id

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
        averages: Values = np.round(integral / np.where(is_covered, known_ms, np.nan), _DECIMALS)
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
