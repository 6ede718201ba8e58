"""Tests for consumer lag when queues report their depth only every 30 s."""

import numpy as np
import pytest

from brokers.metrics.lag.time_lag import LagSource
from tests.brokers.metrics.lag.simulated import (
    SimulatedQueue,
    compute_departures,
    compute_hit_ratio,
    estimate_lags,
    make_arrivals,
)
from tests.support.cases import all_cases

EVERY_MS = 30_000


def make_draining_queue() -> SimulatedQueue:
    """Return a queue whose backlog builds for five minutes and drains for five more."""
    came = make_arrivals([(300, 12.0), (300, 4.0)])
    return SimulatedQueue(came, compute_departures(came, np.full(len(came), 1000.0 / 9.0)))


@pytest.mark.slow
@all_cases("phase_ms", [0.0, 7_000.0, 16_000.0, 24_000.0])
@all_cases("live", [True, False])
def test_lag_is_accurate_when_statistics_are_slow(phase_ms: float, live: bool) -> None:
    queue = make_draining_queue()
    queue.phase_ms = phase_ms
    moments = [one for one in estimate_lags(queue, 600, live=live, every_ms=EVERY_MS) if one[0] > 2 * EVERY_MS]
    assert compute_hit_ratio(moments) >= 0.95
    # The management API's counters are delayed too, so its estimates are rarely exact.
    assert not live or np.mean([source == LagSource.COUNTERS for _, _, _, source in moments]) > 0.7


@pytest.mark.gate
@all_cases("phase_ms", [0.0, 7_000.0, 16_000.0, 24_000.0])
def test_stale_depth_does_not_inflate_lag(phase_ms: float) -> None:
    """Each burst is consumed at once, but its reported depth stays for half a minute."""
    came = make_arrivals([(2, 50.0), (58, 0.0)] * 8)
    queue = SimulatedQueue(came, compute_departures(came, np.full(len(came), 50.0)), phase_ms=phase_ms)
    assert max(lag for _, lag, _, _ in estimate_lags(queue, 480, every_ms=EVERY_MS)) <= 16
