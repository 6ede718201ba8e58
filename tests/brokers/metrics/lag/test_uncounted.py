"""Tests for consumer lag with uncounted traffic: dead letters, rejects and expired messages."""

from dataclasses import replace

import numpy as np
import pytest

from brokers.metrics.lag.time_lag import LagModel, compute_lag
from tests.brokers.metrics.lag.simulated import (
    POLL_MS,
    START,
    SimulatedQueue,
    compute_departures,
    compute_hit_ratio,
    estimate_lags,
    find_misses,
    make_arrivals,
    make_reading,
    read_queue,
)
from tests.support.cases import all_cases

pytestmark = pytest.mark.gate


@all_cases("phase_ms", [0.0, 2_600.0])
def test_lag_is_measured_for_dead_letters(phase_ms: float) -> None:
    came = make_arrivals([(600, 0.2)])
    queue = SimulatedQueue(
        came, np.full(len(came), np.inf), uncounted_in=np.ones(len(came), dtype=np.bool_), phase_ms=phase_ms
    )
    moments = estimate_lags(queue, 600)
    assert find_misses(moments, queue) == []
    assert moments[-1][1] > 500


@pytest.mark.slow
@all_cases("phase_ms", [0.0, 1_300.0, 2_600.0, 4_400.0])
@all_cases("missing", [0, 3])
def test_lag_is_accurate_while_dead_letters_drain(phase_ms: float, missing: int) -> None:
    """Arrivals are uneven and uncounted, departures are acknowledged, and some polls lack counters."""
    came = make_arrivals([(200, 1.0), (200, 4.0), (250, 2.0)])
    went = compute_departures(np.maximum(came, START + 300_000.0), np.full(len(came), 1000.0 / 5.0))
    queue = SimulatedQueue(came, went, uncounted_in=np.ones(len(came), dtype=np.bool_), phase_ms=phase_ms)
    ages, moments = LagModel(), []
    for poll, at in enumerate(range(START + POLL_MS, START + 650_000, POLL_MS + 13)):
        seen = read_queue(queue, at)
        if missing and poll % missing == 1:
            seen = replace(seen, published=np.array([np.nan]), acknowledged=np.array([np.nan]))
        lag = compute_lag(ages, seen)
        moments.append((at, float(lag.time_lag[0]), queue.age_s(at), 0))
    assert compute_hit_ratio(moments) >= 0.97


@all_cases("live", [True, False])
def test_lag_is_accurate_for_slowly_arriving_dead_letters(live: bool) -> None:
    """An unconsumed dead-letter queue gets a message every ten seconds, and then half are consumed."""
    ages = LagModel()
    came = [START + 10_000 * number for number in range(60)]
    for at in range(START, START + 600_000, POLL_MS):
        depth = float(sum(moment <= at for moment in came))
        compute_lag(ages, make_reading(at, depth, 0, 0, live=live))
    taken = [compute_lag(ages, make_reading(START + 600_000 + POLL_MS * n, 30, 0, 30, live=live)) for n in range(4)][-1]
    assert taken.time_lag[0] == pytest.approx((START + 615_000 - came[30]) / 1000, abs=15)


# Recorded polls of a draining dead-letter queue on 3.10: seconds, depth, acknowledged (None if not read). The
# management API repeats its counters once.
DRAINED = (
    *(
        (428.0, 498, 744),
        (433.1, 483, 774),
        (438.0, 459, 804),
        (443.1, 439, 834),
        (448.1, 419, 864),
        (453.0, 401, None),
    ),
    *((458.0, 379, 924), (463.0, 361, 954), (469.2, 338, 1014), (473.0, 313, 1014), (478.1, 292, None)),
    *((483.1, 273, 1074), (488.0, 249, None), (493.0, 249, 1134), (498.1, 223, 1164), (503.0, 204, 1194)),
    *((508.1, 181, 1224), (513.3, 160, 1254), (518.0, 135, 1284)),
)


def test_arriving_messages_are_not_counted_twice() -> None:
    """The publisher sent 161 messages during the recording."""
    ages, entered = LagModel(), []
    for seconds, depth, acknowledged in DRAINED:
        counted = np.nan if acknowledged is None else float(acknowledged)
        published = np.nan if acknowledged is None else 0.0
        compute_lag(ages, make_reading(START + int(seconds * 1000), depth, published, counted, live=False))
        entered.append(float(ages.flow.total_inflow[0]))
    # The tolerance is one statistics interval of acks.
    assert entered[-1] - entered[0] == pytest.approx(161, abs=35)


@all_cases("live", [True, False])
def test_burst_of_messages_is_not_counted_twice(live: bool) -> None:
    """Counters are read every third poll, so a depth from before a burst is paired with counters from after it."""
    ages, published, acknowledged, before = LagModel(), 0.0, 0.0, []
    for poll in range(90):
        burst = poll % 9 == 5
        depth = published - acknowledged
        published += 700.0 if burst else 60.0
        acknowledged += 100.0
        acknowledged = min(acknowledged, published)
        read = poll % 3 == 2
        # The reported depth is one statistics interval old.
        seen = make_reading(START + poll * POLL_MS, depth, published, acknowledged, live=live)
        if not read:
            seen = replace(seen, published=np.array([np.nan]), acknowledged=np.array([np.nan]))
        compute_lag(ages, seen)
        if read:
            before.append(published - float(ages.flow.total_inflow[0]))
    # The estimate of the initial backlog stays constant.
    assert max(before) - min(before) <= 65


@all_cases("phase_ms", [0.0, 2_600.0])
def test_lag_is_accurate_if_rejected_messages_are_not_counted(phase_ms: float) -> None:
    came = make_arrivals([(400, 10.0)])
    went = compute_departures(came, np.concatenate((np.full(1_500, 150.0), np.full(len(came) - 1_500, 70.0))))
    rejected = np.random.default_rng(3).random(len(came)) < 0.3
    queue = SimulatedQueue(came, went, uncounted_out=rejected, phase_ms=phase_ms)
    moments = estimate_lags(queue, 400)
    assert find_misses(moments, queue) == []
    assert compute_hit_ratio(moments) >= 0.97


def test_lag_of_expiring_messages_matches_their_ttl() -> None:
    came = make_arrivals([(600, 40)])
    queue = SimulatedQueue(came, came + 60_000.0, uncounted_out=np.ones(len(came), dtype=np.bool_), phase_ms=900.0)
    moments = estimate_lags(queue, 600)
    assert find_misses(moments, queue) == []
    assert 55 <= np.median([estimate for _, estimate, _, _ in moments[20:]]) <= 68
