"""How often a broker's queues tell their depth, seen from when it changes. Pure.

`collect_statistics_interval` is 5 s unless somebody set it, 15 to 60 s on larger brokers, and no answer names it. A
queue whose depth changed twice within ten seconds tells it every 5 s. Where no queue does so, they tell it as seldom as
two changes of one queue lie apart. Counters don't hang on it [measured on 3.10 at 30 s].
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.lag.statistics_interval import BEAT_MS
from brokers.series.current import aligner

Floats = NDArray[np.float64]
Slots = NDArray[np.uint32]

# Polls that lie further apart than this can't tell 5 s from more.
NEAR_MS = 9_000
LONGEST_MS = 60_000
# What changes lately tell holds for so long, and so many of them must agree.
_WINDOW_MS, _LEAST = 600_000, 3


@dataclass(slots=True)
class DepthInterval:
    """What is remembered: of each queue its depth and when that changed last.

    `spans`: of each poll its moment, the shortest time between two changes of one queue, and how many queues changed.
    """

    slots: Slots = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    depth: Floats = field(default_factory=lambda: np.empty(0))
    changed_ms: Floats = field(default_factory=lambda: np.empty(0))
    at_ms: int = 0
    spans: deque[tuple[int, float, int]] = field(default_factory=deque)

    def note(self, at_ms: int, slots: Slots, depth: Floats) -> None:
        """Take the depths of a poll."""
        before, changed_ms = self._aligned(slots)
        changed = ~np.isnan(before) & ~np.isnan(depth) & (depth != before)
        spans = (at_ms - changed_ms)[changed & np.isfinite(changed_ms)]
        if at_ms - self.at_ms <= NEAR_MS and len(spans):
            self.spans.append((at_ms, float(spans.min()), len(spans)))
        while self.spans and self.spans[0][0] < at_ms - _WINDOW_MS:
            self.spans.popleft()
        self.slots, self.at_ms = slots, at_ms
        self.depth = np.where(np.isnan(depth), before, depth)
        self.changed_ms = np.where(changed, float(at_ms), changed_ms)

    def told_every_ms(self, before_ms: int = BEAT_MS) -> int:
        """Return how often queues tell their depth; `before_ms` where too little changed lately to say."""
        if not self.spans:
            return before_ms
        shortest = min(span for _, span, _ in self.spans)
        if shortest <= NEAR_MS:
            return BEAT_MS
        if sum(many for _, _, many in self.spans) < _LEAST:
            return before_ms
        # A change is seen up to a poll late, so that some spans are too short and others too long.
        typical = float(np.median([span for _, span, _ in self.spans]))
        return min(LONGEST_MS, round(typical / BEAT_MS) * BEAT_MS)

    def _aligned(self, slots: Slots) -> tuple[Floats, Floats]:
        if slots is self.slots or np.array_equal(slots, self.slots):
            return self.depth, self.changed_ms
        align = aligner(self.slots, slots)
        return align(self.depth, np.nan), align(self.changed_ms, -np.inf)
