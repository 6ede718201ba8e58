"""Defines RabbitMQ's statistics interval and a container for the queue counters from one poll."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats

# Queues report their depth every 5 s by default (see `depth_interval`), and slightly later when busy.
# The management API always samples its counters every 5 s.
BEAT_MS = 5_000
_LATER_MS = 1_000
# How far the age of management API counters can differ from half an interval, in all but 0.1 to 0.2% of polls (measured
# on 3.10: publisher counters are 1.4 to 4.4 s old, and consumer counters 0 to 5.6 s).
SAMPLED_MS = 3_500


@dataclass(frozen=True, slots=True)
class QueueCounters:
    """The depths and counters of all queues in one poll, with NaN for unknown values.

    `live` is true for real-time counters from Prometheus. It is false for counters from the management API, which can
    be 5 s old. `every_ms` is how often the broker updates its statistics.
    """

    at_ms: int
    slots: NDArray[np.uint32]
    total: Floats
    published: Floats
    acknowledged: Floats
    live: bool = True
    # The unacked part of `total`, and the redelivery counter. None if not reported.
    unacked: Floats | None = None
    redelivered: Floats | None = None
    # The traffic missing from the counters, as `MissedTraffic` values. None if the counters are complete.
    uncounted: Floats | None = None
    every_ms: int = BEAT_MS

    @property
    def max_depth_age_ms(self) -> int:
        return self.every_ms + _LATER_MS
