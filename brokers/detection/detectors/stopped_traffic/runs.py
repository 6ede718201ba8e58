"""Tracks each queue's current run: a period in which messages arrive without an unusual pause. Times are seconds."""

from dataclasses import dataclass, fields
from typing import Final

import numpy as np
import zstandard
from numpy.typing import NDArray

from brokers.core.arrays import Flags

Integers = NDArray[np.int64]

# Longer than a restart of the publisher, and short enough to notify within five minutes.
SILENCE_S: Final = 170
_STEADY_S: Final = 100
_STEADY_READINGS: Final = 6
_FORGET_S: Final = 8 * 86_400


@dataclass(slots=True)
class Runs:
    """One element for each queue that has received messages, sorted by queue ID."""

    slots: Integers
    first_s: Integers
    last_s: Integers
    messages: Integers
    # The number of counter readings with new messages, and the longest recent time between two.
    readings: Integers
    gap_s: Integers
    # The length and the end of the previous run.
    previous_s: Integers
    previous_end_s: Integers

    @classmethod
    def decode(cls, packed: bytes) -> Runs:
        values = np.frombuffer(zstandard.decompress(packed) if packed else b"", dtype="<i8")
        return cls(*values.reshape(len(fields(cls)), -1).cumsum(axis=1))

    def encode(self) -> bytes:
        return zstandard.compress(np.diff(self._stack(), prepend=0).astype("<i8").tobytes(), 1)

    @property
    def allowed_silence_s(self) -> Integers:
        return np.maximum(SILENCE_S, 4 * self.gap_s)

    @property
    def is_steady(self) -> Flags:
        return (self.last_s - self.first_s >= _STEADY_S) & (self.readings >= _STEADY_READINGS)

    def get_rate(self, row: int) -> float:
        """Return a run's messages per second."""
        return float(self.messages[row] / max(1, self.last_s[row] - self.first_s[row] + self.gap_s[row]))

    def find_row(self, slot: int) -> int | None:
        row = int(np.searchsorted(self.slots, slot))
        return row if row < len(self.slots) and self.slots[row] == slot else None

    def add_arrivals(self, slots: Integers, counts: Integers, at_s: int, watched_since_s: int) -> None:
        """Record a counter reading. Time before `watched_since_s` is not a pause, because it wasn't observed."""
        new = np.setdiff1d(slots, self.slots, assume_unique=True)
        if len(new):
            added = np.zeros((len(fields(self)), len(new)), dtype=np.int64)
            added[0] = new
            added[1:3] = at_s
            self._assign(np.insert(self._stack(), np.searchsorted(self.slots, new), added, axis=1))
        rows = np.searchsorted(self.slots, slots)
        gap_s = at_s - np.maximum(self.last_s[rows], watched_since_s)
        ended = rows[gap_s >= self.allowed_silence_s[rows]]
        # Forget a long gap within about an hour, so that one deploy doesn't delay detection for good.
        fades = at_s // 600 != self.last_s[rows] // 600
        self.gap_s[rows] = np.maximum(gap_s, self.gap_s[rows] - fades * (self.gap_s[rows] // 4))
        self.previous_s[ended] = self.last_s[ended] - self.first_s[ended]
        self.previous_end_s[ended] = self.last_s[ended]
        self.first_s[ended] = at_s
        for column in (self.messages, self.readings, self.gap_s):
            column[ended] = 0
        self.last_s[rows] = at_s
        self.messages[rows] += counts
        self.readings[rows] += 1

    def forget_old_runs(self, existing: NDArray[np.uint32], now_s: int) -> None:
        age_s = now_s - self.last_s
        # A queue can be missing from the metrics while its node restarts.
        kept = (age_s >= 0) & (age_s < np.where(np.isin(self.slots, existing), _FORGET_S, 3600))
        if not kept.all():
            self._assign(self._stack()[:, kept])

    def _stack(self) -> Integers:
        return np.stack([getattr(self, field.name) for field in fields(self)])

    def _assign(self, table: Integers) -> None:
        for field, column in zip(fields(self), table, strict=True):
            setattr(self, field.name, column)
