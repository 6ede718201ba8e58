"""Tests for estimating consumer lag from counters and delayed depths, using simulated queues."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.counters.statistics_interval import QueueCounters
from brokers.metrics.lag.time_lag import (
    Lag,
    LagModel,
    LagSource,
    add_poll_to_lag_model,
    compute_lag,
    rebuild_arrival_history,
)
from tests.brokers.metrics.lag.simulated import (
    POLL_MS,
    SLOT,
    START,
    SimulatedQueue,
    compute_departures,
    compute_hit_ratio,
    estimate_lags,
    feed_readings,
    find_misses,
    make_arrivals,
    make_purged_queue,
    make_reading,
    read_queue,
)
from tests.support.cases import all_cases
from tests.support.examples import scale_examples


@pytest.mark.slow
@settings(max_examples=scale_examples(40), deadline=None)
@given(
    st.lists(st.tuples(st.integers(10, 60), st.sampled_from([0.0, 2.0, 20.0, 60.0])), min_size=2, max_size=5),
    st.sampled_from([5.0, 15.0, 40.0]),
    st.integers(0, 4_999),
    st.integers(0, 2**31),
)
def test_lag_is_accurate_within_a_tolerance(
    parts: list[tuple[int, float]], pace: float, phase_ms: int, seed_: int
) -> None:
    """This holds for every estimate not marked approximate, even with a backlog from before the first poll."""
    came = make_arrivals([(float(seconds), rate) for seconds, rate in parts], seed_)
    took = np.random.default_rng(seed_).exponential(1000.0 / pace, len(came))
    queue = SimulatedQueue(came, compute_departures(came, took), phase_ms=float(phase_ms))
    moments = estimate_lags(queue, sum(seconds for seconds, _ in parts))
    assert find_misses([one for one in moments if one[3] != LagSource.ABOUT], queue) == []


def test_lag_is_approximate_when_initial_backlog_is_uncertain() -> None:
    came = make_arrivals([(10.0, 20.0), (30.0, 0.0)], 2)
    took = np.random.default_rng(2).exponential(1000.0 / 5, len(came))
    queue = SimulatedQueue(came, compute_departures(came, took), phase_ms=14.0)
    _, estimate, true, source = estimate_lags(queue, 40)[-1]
    assert source == LagSource.ABOUT
    assert estimate == pytest.approx(true, abs=5)


@pytest.mark.gate
@all_cases("phase_ms", [0.0, 1_700.0, 4_100.0])
@all_cases("live", [True, False])
def test_purge_is_detected_from_the_queue_depth(phase_ms: float, live: bool) -> None:
    came = make_arrivals([(300, 20)])
    went = compute_departures(came, np.full(len(came), 100.0))
    purge = START + 152_000.0
    gone = (came < purge) & (went > purge)
    queue = SimulatedQueue(came, np.where(gone, purge, went), uncounted_out=gone, phase_ms=phase_ms)
    moments = estimate_lags(queue, 300, live=live)
    late = [one for one in find_misses(moments, queue) if not live and purge - START <= one[0] < purge - START + 10_000]
    assert [one for one in find_misses(moments, queue) if one not in late] == []
    assert max(estimate for at, estimate, _, _ in moments if 165_000 < at < 175_000) < 23


@pytest.mark.slow
@all_cases("phase_ms", [0.0, 600.0, 1_200.0, 1_900.0, 2_800.0, 4_100.0, 4_900.0])
@all_cases("pace", [0.4, 3.0, 10.0, 19.0])
@all_cases("live", [True, False])
def test_lag_stays_accurate_after_a_purge(phase_ms: float, pace: float, live: bool) -> None:
    """Polls between the purge and the queue's next depth report are not checked."""
    came = make_arrivals([(10, 0), (290, 20)])
    purge = START + 150_300.0
    queue = make_purged_queue(came, np.full(len(came), 1000.0 / pace), purge, 20)
    queue.phase_ms = phase_ms
    wrong, least = [], 0
    for at, estimate, true, source in estimate_lags(queue, 300, live=live):
        known = queue.last_report_ms(START + at) >= purge or START + at < purge
        off = abs(estimate - true) > POLL_MS / 1000 + 0.05 * true
        # The management API's counters are only accurate to the last statistics interval.
        if known and off and not (source == LagSource.AT_LEAST and estimate < true) and source != LagSource.ABOUT:
            wrong.append((at, estimate, true, source))
        least += source == LagSource.AT_LEAST and START + at > purge
    assert wrong == []
    assert least <= 4


@pytest.mark.slow
@all_cases("phase_ms", [0.0, 1_700.0, 3_400.0])
@all_cases("sampled_ms", [1_000.0, 3_500.0, 5_500.0])
def test_lag_is_approximate_if_counters_are_delayed(phase_ms: float, sampled_ms: float) -> None:
    """Bursts, and a consumer that is fast, slow and away, seen by counters that are some seconds old."""
    came = make_arrivals([(40.0, 15.0), (5.0, 250.0)] * 10)
    took = np.where((np.arange(len(came)) // 1_500) % 2 == 0, 1000.0 / 50, 1000.0 / 20)
    queue = SimulatedQueue(came, compute_departures(np.maximum(came, START + 30_000.0), took), phase_ms=phase_ms)
    moments = estimate_lags(queue, 450, live=False, sampled_ms=sampled_ms)
    sure = [one for one in moments[3:] if one[3] != LagSource.ABOUT]
    assert compute_hit_ratio(sure) >= 0.97, [one for one in sure if abs(one[1] - one[2]) > 5 + 0.05 * one[2]]
    assert len(sure) > len(moments) / 4


@pytest.mark.gate
@all_cases("live", [True, False])
def test_lag_under_steady_traffic_is_not_marked_approximate(live: bool) -> None:
    came = make_arrivals([(10.0, 0.0), (290.0, 5.0)])
    waits = estimate_lags(SimulatedQueue(came, np.full(len(came), np.inf)), 300, live=live)
    assert {one[3] for one in waits[3:]} == {LagSource.COUNTERS}
    slow = estimate_lags(SimulatedQueue(came, compute_departures(came, np.full(len(came), 1000.0))), 300, live=live)
    assert {one[3] for one in slow[10:]} == {LagSource.COUNTERS}
    busy = make_arrivals([(10.0, 0.0), (290.0, 50.0)])
    well = estimate_lags(
        SimulatedQueue(busy, compute_departures(busy, np.full(len(busy), 15.0)), phase_ms=1_700.0), 300, live=live
    )
    assert {one[3] for one in well} == {LagSource.COUNTERS}
    assert compute_hit_ratio(well) == 1.0


def test_broker_restart_preserves_the_lag() -> None:
    """Counters begin at zero again; durable messages are still there."""
    ages = LagModel()
    feed_readings(ages, [(0, 1000, 1000), *((100.0 * i, 1000 + 100 * i, 1000) for i in range(1, 13))])
    after = feed_readings(ages, [(1200, 0, 0), (1210, 10, 0), (1110, 10, 100)], START + 14 * POLL_MS)
    # The 100 messages of the first poll are gone, so the head arrived in the second.
    assert after.time_lag[0] == pytest.approx(14.5 * 5, abs=5)
    assert after.source[0] == LagSource.COUNTERS


def test_lag_survives_a_gap_in_polling() -> None:
    ages = LagModel()
    feed_readings(ages, [(0, 0, 0), (100, 100, 0), (200, 200, 0)])
    later = feed_readings(ages, [(700, 800, 100)], START + 20 * POLL_MS)
    assert later.time_lag[0] == pytest.approx(19 * 5, abs=5)


def test_lag_of_a_preexisting_backlog_is_a_lower_bound() -> None:
    ages = LagModel()
    found = feed_readings(ages, [(500, 10_000, 9_000)] * 13)
    assert found.source[0] == LagSource.AT_LEAST
    assert found.time_lag[0] == 60
    found = feed_readings(ages, [(500, 10_200 + 100 * i, 9_200 + 100 * i) for i in range(12)], START + 13 * POLL_MS)
    assert found.source[0] == LagSource.COUNTERS
    assert found.time_lag[0] == pytest.approx(25, abs=6)


def test_new_queue_has_an_exact_lag() -> None:
    ages = LagModel()
    nothing = np.empty(0)
    compute_lag(ages, QueueCounters(START, np.empty(0, dtype=np.uint32), nothing, nothing, nothing))
    found = feed_readings(ages, [(40, 50, 10)] * 20, START + POLL_MS)
    assert found.source[0] == LagSource.COUNTERS
    assert found.time_lag[0] == pytest.approx(19.5 * 5, abs=5)


def test_unacked_messages_keep_their_age_after_purge() -> None:
    ages = LagModel()
    for place in range(13):
        at = START + place * POLL_MS
        compute_lag(
            ages,
            replace(make_reading(at, 100.0 * place, 100.0 * place, 0), unacked=np.array([min(20.0, 100.0 * place)])),
        )
    at = START + 13 * POLL_MS
    after = compute_lag(ages, replace(make_reading(at, 20, 1_200, 0), unacked=np.array([20.0])))
    assert after.time_lag[0] == pytest.approx(65, abs=5), "the oldest is with a consumer"
    acknowledged = compute_lag(ages, replace(make_reading(at + POLL_MS, 30, 1_250, 20), unacked=np.array([20.0])))
    assert acknowledged.time_lag[0] < 12


def test_empty_queue_has_zero_lag() -> None:
    ages = LagModel()
    assert feed_readings(ages, [(0, 10, 10)] * 3).time_lag[0] == 0
    unknown = compute_lag(ages, make_reading(START + 3 * POLL_MS, np.nan, np.nan, np.nan))
    assert np.isnan(unknown.time_lag[0])
    assert np.isnan(unknown.source[0])
    back = compute_lag(ages, make_reading(START + 4 * POLL_MS, 5, 15, 10))
    assert 0 <= back.time_lag[0] <= 10


@pytest.mark.gate
def test_lag_is_stable_if_counters_are_rarely_read() -> None:
    """A large broker's budget can cause this interval. If readings stop, the lag eventually becomes unknown."""
    ages, told = LagModel(), []
    for poll in range(360):
        came, gone = 50.0 * poll, max(0.0, 50.0 * (poll - 24))
        read = poll % 48 == 0 and poll <= 192
        counted = (came, gone) if read else (np.nan, np.nan)
        told.append(compute_lag(ages, make_reading(START + poll * POLL_MS, came - gone, *counted)).time_lag[0])
    assert not np.isnan(np.array(told[49:260])).any()
    # Start at the second rate, because the first covers a time when nothing left the queue.
    settled = np.array(told[97:260])
    assert settled == pytest.approx(np.full(len(settled), 120.0), abs=15)
    assert np.isnan(told[192 + 73 :]).all()


def test_lag_is_unknown_if_counters_were_never_read() -> None:
    ages = LagModel()
    found = feed_readings(ages, [(7, np.nan, np.nan)] * 5)
    assert np.isnan(found.time_lag[0])
    assert feed_readings(ages, [(0, np.nan, np.nan)], START + 6 * POLL_MS).time_lag[0] == 0


def test_lag_stays_accurate_between_infrequent_counter_updates() -> None:
    came = make_arrivals([(300, 20), (300, 5)])
    queue = SimulatedQueue(came, compute_departures(came, np.full(len(came), 80.0)))
    ages = LagModel()
    wrong = []
    for place, at in enumerate(range(START + POLL_MS, START + 600_000, POLL_MS)):
        # No rate is known before the second reading. After a rate change, the estimate is off until the next reading.
        settled = at - START > 70_000 and not 300_000 < at - START < 370_000
        seen = read_queue(queue, at)
        if place % 12:
            seen = QueueCounters(at, SLOT, seen.total, np.array([np.nan]), np.array([np.nan]))
        lag = float(compute_lag(ages, seen).time_lag[0])
        if settled and abs(lag - queue.age_s(at)) > 5 + 0.05 * queue.age_s(at):
            wrong.append((at - START, lag, queue.age_s(at)))
    assert wrong == []


def test_restarted_worker_resumes_from_stored_lag() -> None:
    ages = LagModel()
    first = make_reading(START, 500, 10_000, 9_500)
    add_poll_to_lag_model(ages, first)
    rebuild_arrival_history(ages, np.array([3600.0]), np.array([float(LagSource.COUNTERS)]))
    found = compute_lag(ages, make_reading(START + POLL_MS, 500, 10_000, 9_500))
    assert found.time_lag[0] == pytest.approx(3605, rel=0.05)
    assert found.source[0] == LagSource.COUNTERS
    half = compute_lag(ages, make_reading(START + 2 * POLL_MS, 250, 10_000, 9_750))
    assert half.time_lag[0] == pytest.approx(1810, rel=0.06)


def test_lag_uses_a_plausible_head_message_timestamp() -> None:
    ages = LagModel()
    feed_readings(ages, [(0, 0, 0), *((10.0 * i, 10 * i, 0) for i in range(1, 13))])
    at = START + 13 * POLL_MS
    found = compute_lag(ages, make_reading(at, 130, 130, 0), heads={0: (at - 63_000) / 1000})
    assert found.source[0] == LagSource.HEAD_TIMESTAMP
    assert found.time_lag[0] == pytest.approx(63)
    # It holds while the head stays.
    found = compute_lag(ages, make_reading(at + POLL_MS, 140, 140, 0))
    assert found.time_lag[0] == pytest.approx(68)
    found = compute_lag(ages, make_reading(at + 2 * POLL_MS, 100, 150, 50))
    assert found.source[0] == LagSource.COUNTERS


def test_implausible_head_timestamp_is_ignored() -> None:
    ages = LagModel()
    feed_readings(ages, [(0, 0, 0), *((10.0 * i, 10 * i, 0) for i in range(1, 13))])
    at = START + 13 * POLL_MS
    found = compute_lag(ages, make_reading(at, 130, 130, 0), heads={0: (at - 7_200_000) / 1000})
    assert found.source[0] == LagSource.COUNTERS
    assert found.time_lag[0] == pytest.approx(63, abs=5)


def test_stream_lag_follows_its_slowest_consumer() -> None:
    ages = LagModel()
    is_stream = np.array([True])
    for place in range(13):
        found = compute_lag(
            ages,
            make_reading(START + place * POLL_MS, 1_000 + 50 * place, 50 * place, 0),
            streams=is_stream,
            offsets=np.array([200.0 if place > 6 else np.nan]),
        )
    assert found.source[0] == LagSource.STREAM_OFFSETS
    assert found.time_lag[0] == pytest.approx(20, abs=3)
    found = compute_lag(
        ages, make_reading(START + 13 * POLL_MS, 2_000, 650, 0), streams=is_stream, offsets=np.array([np.nan])
    )
    assert np.isnan(found.time_lag[0]), "nobody reads it: there is no lag to tell"


def test_lag_is_a_lower_bound_after_messages_are_requeued() -> None:
    ages, unordered = LagModel(), np.array([True])

    def advance_to(poll: int, total: float, published: float, acknowledged: float, redelivered: float) -> Lag:
        seen = replace(
            make_reading(START + poll * POLL_MS, total, published, acknowledged), redelivered=np.array([redelivered])
        )
        return compute_lag(ages, seen, unordered=unordered)

    advance_to(0, 0, 0, 0, 0)
    assert advance_to(1, 10, 10, 0, 0).source[0] == LagSource.COUNTERS
    assert advance_to(2, 15, 20, 5, 1).source[0] == LagSource.AT_LEAST
    # A requeued message may remain until the queue has been empty.
    assert advance_to(3, 15, 25, 10, 1).source[0] == LagSource.AT_LEAST
    assert advance_to(4, 0, 25, 25, 1).source[0] == LagSource.COUNTERS
    assert advance_to(5, 5, 30, 25, 1).source[0] != LagSource.AT_LEAST


def test_reappearing_queue_is_not_treated_as_new() -> None:
    """A restarting broker reports its queues one by one, and durable messages keep their age."""
    ages, nothing = LagModel(), np.empty(0)
    feed_readings(ages, [(500, 10_000, 9_500)] * 3)
    compute_lag(ages, QueueCounters(START + 3 * POLL_MS, np.empty(0, dtype=np.uint32), nothing, nothing, nothing))
    back = feed_readings(ages, [(500, 0, 0), (490, 0, 10)], START + 4 * POLL_MS)
    assert back.source[0] == LagSource.AT_LEAST
    emptied = feed_readings(ages, [(0, 0, 500), (5, 5, 500)], START + 6 * POLL_MS)
    assert emptied.source[0] != LagSource.AT_LEAST


def test_redeclared_queue_starts_with_fresh_lag() -> None:
    ages = LagModel()
    for place in range(13):
        at = START + place * POLL_MS
        compute_lag(
            ages,
            replace(make_reading(at, 100.0 * place, 100.0 * place, 0), unacked=np.array([min(20.0, 100.0 * place)])),
        )
    at = START + 13 * POLL_MS
    anew = compute_lag(ages, replace(make_reading(at, 30, 30, 0), unacked=np.array([20.0])))
    assert anew.time_lag[0] <= 10


def test_lag_of_a_new_queue_is_estimated_from_one_sample() -> None:
    ages, nothing = LagModel(), np.empty(0)
    compute_lag(ages, QueueCounters(START, np.empty(0, dtype=np.uint32), nothing, nothing, nothing))
    compute_lag(ages, make_reading(START + POLL_MS, 50, 50, 0, live=False))
    for place in range(2, 6):
        unread = make_reading(START + place * POLL_MS, 50.0 * place, np.nan, np.nan, live=False)
        guessed = compute_lag(ages, unread)
    assert guessed.time_lag[0] == pytest.approx(25, abs=6)


def test_lower_bound_flag_is_kept_after_a_restart() -> None:
    ages, unordered = LagModel(), np.array([True])
    add_poll_to_lag_model(ages, replace(make_reading(START, 100, 1_000, 900), redelivered=np.array([7.0])))
    rebuild_arrival_history(ages, np.array([30.0]), np.array([float(LagSource.AT_LEAST)]))
    for place in range(1, 12):
        seen = make_reading(START + place * POLL_MS, 100, 1_000 + 50.0 * place, 900 + 50.0 * place)
        found = compute_lag(ages, replace(seen, redelivered=np.array([7.0])), unordered=unordered)
    assert found.source[0] == LagSource.AT_LEAST


def test_restart_preserves_the_lag_of_each_queue() -> None:
    def make_two_queue_reading(tick: int, young: float, acknowledged: float) -> QueueCounters:
        slots, published = np.array([0, 1], dtype=np.uint32), np.array([500.0, 1_000.0])
        return QueueCounters(
            START + tick * POLL_MS, slots, np.array([500, young]), published, np.array([0, acknowledged])
        )

    ages = LagModel()
    add_poll_to_lag_model(ages, make_two_queue_reading(0, 100, 900))
    rebuild_arrival_history(ages, np.array([7_200.0, 60.0]), np.full(2, float(LagSource.COUNTERS)))
    for poll in range(1, 9):
        # Dead letters arrive, which no counter counts.
        lag = compute_lag(ages, make_two_queue_reading(poll, 100 + 3 * poll, 900)).time_lag
        assert lag[1] == pytest.approx(60 + 5 * poll, abs=8)


def test_queue_without_messages_has_no_lag() -> None:
    ages = LagModel()
    for poll in range(1, 20):
        lag = compute_lag(
            ages, replace(make_reading(START + poll * POLL_MS, 0, 50 * poll, 50 * poll - poll % 3 * 9), live=False)
        )
        assert lag.time_lag[0] == 0


def test_lag_is_a_lower_bound_after_counters_were_missing() -> None:
    ages = LagModel()
    add_poll_to_lag_model(ages, make_reading(START, 0, 0, 0))
    rebuild_arrival_history(ages, np.zeros(1), np.full(1, float(LagSource.COUNTERS)))
    for poll in range(1, 120):
        compute_lag(ages, make_reading(START + poll * POLL_MS, 100, 0, 0))
        ages.flow.reset_estimates(np.array([True]))
    for done in range(1, 4):
        found = compute_lag(ages, make_reading(START + (119 + done) * POLL_MS, 100 - done, 0, done))
    assert found.source[0] == LagSource.AT_LEAST
