"""The lag of a queue whose oldest messages are held while newer ones are acked."""

import numpy as np

from brokers.metrics.counters.statistics_interval import QueueCounters
from brokers.metrics.lag.time_lag import LagModel, LagSource, compute_lag

START_S = 1_700_000_000


def test_lag_is_a_lower_bound_unless_the_held_message_has_a_believable_timestamp() -> None:
    """The queues: no timestamp, a true one, one from a clock that is an hour slow, and an ordinary backlog."""
    model, slots = LagModel(), np.arange(4, dtype=np.uint32)
    for second in range(-10, 305, 5):
        total, acked = np.full(4, 12.0 * (second >= 0)), np.full(4, float(max(second, 0)))
        unacked = np.minimum(total, [12, 12, 12, 1])
        reading = QueueCounters(1000 * (START_S + second), slots, total, acked + total, acked, unacked=unacked)
        lag = compute_lag(model, reading, heads={1: START_S, 2: START_S - 3600} if second >= 0 else {})
    assert lag.source[:3].tolist() == [LagSource.AT_LEAST, LagSource.HEAD_TIMESTAMP, LagSource.AT_LEAST]
    assert lag.source[3] != LagSource.AT_LEAST
    assert lag.time_lag[1] == 300
