"""Infers a broker's statistics interval from how often its queue depths change.

The interval is RabbitMQ's `collect_statistics_interval` setting, which no API reports. It defaults to 5 s and is often
15 to 60 s on large brokers. The default is assumed if any queue's depth changes twice within ten seconds. Otherwise,
the estimate is the typical time between changes.

Message counters can't be used for this, because the setting doesn't affect them (tested on RabbitMQ 3.10 with a 30 s
interval).
"""

from collections import deque
from dataclasses import dataclass, field

import numpy as np

from brokers.core.arrays import Floats, Slots
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.series.current import build_reorder_function

# Polls further apart than this can't distinguish a 5 s interval from a longer one.
NEAR_MS = 9_000
LONGEST_MS = 60_000
# How long observed changes are kept, and how many are required.
_WINDOW_MS, _LEAST = 600_000, 3
# One burst of traffic can change many queues, which report their new depths within this time.
_BURST_MS = 15_000


@dataclass(slots=True)
class DepthIntervalEstimator:
    """Estimates how often a broker updates its queue depths, by tracking when the depths change."""

    slots: Slots = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    depth: Floats = field(default_factory=lambda: np.empty(0))
    changed_ms: Floats = field(default_factory=lambda: np.empty(0))
    at_ms: int = 0
    spans: deque[tuple[int, float, int]] = field(default_factory=deque)

    def record_depths(self, at_ms: int, slots: Slots, depth: Floats) -> None:
        before, changed_ms = self._reindex_for_queues(slots)
        changed = ~np.isnan(before) & ~np.isnan(depth) & (depth != before)
        spans = (at_ms - changed_ms)[changed & np.isfinite(changed_ms)]
        if at_ms - self.at_ms <= NEAR_MS and len(spans):
            self.spans.append((at_ms, float(spans.min()), len(spans)))
        while self.spans and self.spans[0][0] < at_ms - _WINDOW_MS:
            self.spans.popleft()
        self.slots, self.at_ms = slots, at_ms
        self.depth = np.where(np.isnan(depth), before, depth)
        self.changed_ms = np.where(changed, float(at_ms), changed_ms)

    def estimate_interval_ms(self, before_ms: int = BEAT_MS) -> int:
        """Return how often the broker updates queue depths, or the previous estimate if too few changed recently."""
        if not self.spans:
            return before_ms
        shortest = min(span for _, span, _ in self.spans)
        if shortest <= NEAR_MS:
            return BEAT_MS
        is_one_burst = self.spans[-1][0] - self.spans[0][0] < _BURST_MS
        if is_one_burst or sum(many for _, _, many in self.spans) < _LEAST:
            return before_ms
        # A change is seen up to one poll late, so individual spans can be too short or too long.
        typical = float(np.median([span for _, span, _ in self.spans]))
        return min(LONGEST_MS, round(typical / BEAT_MS) * BEAT_MS)

    def _reindex_for_queues(self, slots: Slots) -> tuple[Floats, Floats]:
        if slots is self.slots or np.array_equal(slots, self.slots):
            return self.depth, self.changed_ms
        align = build_reorder_function(self.slots, slots)
        return align(self.depth, np.nan), align(self.changed_ms, -np.inf)
