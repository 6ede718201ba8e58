"""The pure functions behind the checks for unroutable messages, leaks and consumer timeouts."""

import math

import numpy as np

from brokers.access.usage.events import parse_consumer_timeout
from brokers.detection.clients.drop_causes import match_publishers
from brokers.detection.clients.drop_counts import Traffic, attribute_drops
from brokers.detection.clients.requeues import METRICS, find_requeue
from brokers.detection.detectors.limits.growth import Reading, add_reading, find_steady_growth


def test_a_vhosts_drops_are_attributed_only_with_evidence():
    def attribute(total, *exchanges):
        return attribute_drops(total, {slot: Traffic(*one) for slot, one in enumerate(exchanges)})

    assert attribute(90, (60, 0), (100, 70), (900, 890)) == {0: 60, 1: 30}
    assert attribute(10, (1000, 990), (500, 500)) == {0: 10}
    # Two queues get each routed message.
    assert attribute(10, (100, 180), (500, 500)) == {0: 10}
    assert attribute(10, (100, 180), (500, 700)) == {}
    assert attribute(310, (100, 180, 10), (500, 700), (300, 0)) == {0: 10, 2: 300}
    assert attribute(10, (100, math.nan), (100, math.nan)) == {}


def test_a_publisher_is_named_only_if_its_rate_fits_no_other_exchange():
    web, worker = ("web", "app"), ("worker", "app")
    assert match_publishers({web: 1, worker: 5}, 6, []) == [web, worker]
    assert match_publishers({web: 1, worker: 5}, 1, [5]) == [web]
    assert match_publishers({web: 1, worker: 1}, 1, [1]) == []
    assert match_publishers({web: 9, worker: 2}, 3, [2, 4]) == []
    # The worker drops on both exchanges.
    assert match_publishers({web: 0.3, worker: 14}, 4.3, [10]) == [worker]
    # This exchange's publisher is not connected at the moment.
    assert match_publishers({worker: 10}, 4, [10]) == []


def find_leak_minute(count_at, minutes=90, skipped=()):
    history, listed_ms = [], 0
    for minute in sorted(set(range(minutes)) - set(skipped)):
        history = add_reading(history, Reading(minute * 60_000, int(count_at(minute))), listed_ms)
        listed_ms = minute * 60_000
        assert len(history) < 80
        if find_steady_growth(history, minute * 60_000):
            return minute
    return None


def test_steady_growth_is_a_leak():
    assert find_leak_minute(lambda minute: 43 + 50 * minute) <= 6
    assert find_leak_minute(lambda minute: 3 + 2 * minute) <= 9
    assert find_leak_minute(lambda minute: 3 + 2 * minute, skipped=(4, 5, 6, 7)) <= 9
    assert find_leak_minute(lambda minute: 20 + 5 * max(0, minute - 30) + minute % 3) <= 39
    assert find_leak_minute(lambda minute: 3 + minute / 4, 300) <= 240


def test_pools_and_scaling_are_no_leak():
    assert find_leak_minute(lambda minute: min(10 * minute, 60)) is None
    assert find_leak_minute(lambda minute: 200 * (1 - math.exp(-minute / 2))) is None
    assert find_leak_minute(lambda minute: 10 + 40 * (minute > 20) + 40 * (minute > 24)) is None
    assert find_leak_minute(lambda minute: 30 + 10 * (minute % 5), 1600) is None


def find_requeue_in(*phases, after_s=0):
    """Each phase has a duration in seconds and the values of METRICS."""
    rows = np.array([values for seconds, *values in phases for _ in range(seconds // 5)], dtype=float)
    return find_requeue(np.arange(len(rows)) * 5000, dict(zip(METRICS, rows.T, strict=True)), after_s * 1000)


def test_a_requeue_is_a_timeout_only_when_one_is_due():
    for held_s, is_timeout in ((900, False), (1800, True), (1855, True), (2000, False)):
        for ending in ((30, 0, 12, 0, 0), (30, 12, 0, 1, 12)):
            requeue = find_requeue_in((60, 1, 0, 1, 0), (held_s, 12, 0, 1, 0), ending)
            assert (requeue.messages, requeue.matches_timeout(1_800_000, is_exact=False)) == (12, is_timeout)


def test_a_worker_that_acks_before_leaving_requeues_nothing():
    assert find_requeue_in((60, 0, 0, 1, 0), (1800, 4, 0, 1, 0), (30, 0, 0, 0, 0)) is None


def test_an_unknown_timeout_shows_by_repeating_on_the_minute():
    for second_s, repeats in ((120, True), (90, False), (300, False)):
        phases = (60, 0, 0, 1, 0), (80, 5, 0, 1, 0), (second_s, 5, 0, 1, 5), (30, 5, 0, 1, 10)
        assert find_requeue_in(*phases, after_s=150).repeats(find_requeue_in(*phases)) == repeats


def test_both_log_messages_of_a_timeout_are_read():
    error = (
        b"[error] <0.951.0> Channel error on connection <0.929.0> (127.0.0.1:54844 -> 127.0.0.1:5672, vhost: '/', "
        b"user: 'app'), channel 2:\n2026-12-28 10:56:17.838390+00:00 [error] <0.951.0> operation none caused a channel "
        b"exception precondition_failed: delivery acknowledgement on channel 2 timed out. Timeout value used: 60000 ms."
    )
    warning = (
        b"Consumer 'a' on channel 1 and queue 'jobs' in vhost '/' has timed out waiting for a consumer acknowledgement "
        b"of a delivery with delivery tag = 1. Timeout used: 5000 ms."
    )
    assert parse_consumer_timeout(error) == ("app", "/", "", 60_000)
    assert parse_consumer_timeout(warning) == ("", "/", "jobs", 5_000)
    assert parse_consumer_timeout(b"handshake timed out") is None
