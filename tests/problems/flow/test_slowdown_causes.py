"""Falling behind states only what the counters support."""

import math

import numpy as np
import pytest

from brokers.detection.advice.slowdown import Cause, explain_slowdown
from brokers.metrics.consumer_states.activity import measure_activity

TIMES_S = np.arange(0, 185, 5.0)


def measure(rate=2.0, acks=2.0, *, requeues=0.0, times_s=TIMES_S, **series):
    """Measure a steady queue whose one consumer has a prefetch count of 10. Rates are per second."""
    is_behind = rate > acks
    values = {
        "published": np.floor(rate * times_s),
        "delivered": np.floor((acks + requeues) * times_s),
        "acknowledged": np.floor(acks * times_s),
        "redelivered": np.floor(requeues * times_s),
        "ready": np.floor((rate - acks) * times_s) + is_behind,
        "unacked": 10 * is_behind,
        "consumers": 1,
        "prefetch": 10,
        "uncounted": 0,
    }
    arrays = {name: np.zeros(len(times_s)) + value for name, value in (values | series).items()}
    return measure_activity(times_s, arrays, has_single_active=False)


def test_earlier_handling_time_is_an_upper_bound():
    causes, text = explain_slowdown(measure(), measure(acks=1 / 1.2))
    assert causes == [Cause.HANDLING]
    assert text == (
        "Input is unchanged. Each consumer now takes 1.2 s per message instead of at most 500 ms. "
        "At this pace, 3 consumers would keep up."
    )


def test_small_changes_are_no_cause():
    causes, text = explain_slowdown(measure(), measure(2.2, 1.9))
    assert causes == [Cause.UNKNOWN]
    assert text.startswith("Input is unchanged. The cause is unknown.")


def test_a_few_more_messages_are_neither_a_rise_nor_unchanged():
    assert "Input" not in explain_slowdown(measure(0.05, 0.05), measure(0.08, 0.04))[1]


def test_nothing_has_changed_without_a_time_before():
    assert explain_slowdown(None, measure(acks=1)) == (
        [Cause.UNKNOWN],
        "The cause is unknown. Each consumer takes 1.0 s per message. At this pace, 3 consumers would keep up.",
    )


@pytest.mark.parametrize(
    "series", [{"uncounted": 2}, {"acknowledged": math.nan}, {"consumers": math.nan}, {"times_s": TIMES_S[:5]}]
)
def test_incomplete_counters_explain_nothing(series):
    causes, text = explain_slowdown(measure(), measure(acks=1, **series))
    assert causes == [Cause.UNKNOWN]
    assert "too little data" in text


@pytest.mark.parametrize("now", [{"acks": 1, "consumers": 0}, {"acks": 0.02}, {"acks": 0}])
def test_no_handling_time_without_subscribers_or_enough_acks(now):
    before = measure(consumers=now.get("consumers", 1))
    assert explain_slowdown(before, measure(**now))[1] == "Input is unchanged. The cause is unknown."


def test_no_earlier_handling_time_from_a_few_messages():
    assert explain_slowdown(measure(0.02, 0.02), measure(2, 0.03, consumers=1000))[0] == [Cause.INPUT]


def test_counters_can_be_reset_and_read_rarely():
    counter = np.where(TIMES_S % 30 == 0, TIMES_S % 120, math.nan)
    now = measure(acks=1, published=2 * counter, delivered=counter, acknowledged=counter)
    assert (now.seconds, now.arrived, now.handling_s) == (150, 300, 1)


def test_uneven_polls_do_not_shorten_the_handling_time():
    times_s = np.array([*range(0, 105, 5), 150, 200], dtype=np.float64)
    consumers = np.where(times_s < 100, 2, 12)
    acked = np.minimum(times_s, 100) * 2 + np.maximum(times_s - 100, 0) * 12
    now = measure(7, 2, times_s=times_s, consumers=consumers, delivered=acked, acknowledged=acked)
    assert now.handling_s == pytest.approx(1, rel=0.05)


def test_dead_lettered_arrivals_count_as_input():
    assert explain_slowdown(measure(published=0), measure(6, 3, published=0))[0] == [Cause.INPUT]


def test_redeliveries_count_toward_the_needed_consumers():
    causes, text = explain_slowdown(measure(), measure(acks=1, requeues=3))
    assert causes == [Cause.REDELIVERIES]
    assert text.endswith(
        "75% of deliveries are redeliveries. Each consumer takes 250 ms per message. "
        "At this pace, 3 consumers would keep up."
    )


@pytest.mark.parametrize("now", [{"redelivered": TIMES_S / 2}, {"requeues": 20 / TIMES_S[-1]}])
def test_a_restart_causes_no_redeliveries(now):
    """A broker's restart flags every message, and a consumer's restart requeues its prefetched ones."""
    assert explain_slowdown(measure(), measure(acks=0.5, **now))[0] == [Cause.HANDLING]


def test_batches_of_the_whole_prefetch_are_named():
    batches = 16 * (TIMES_S // 10)
    now = measure(4, 1.6, delivered=batches, acknowledged=batches, unacked=16, prefetch=16)
    causes, text = explain_slowdown(None, now)
    assert causes == [Cause.PREFETCH]
    assert text.startswith("The prefetch limit is full: each consumer holds 16 messages for 10 s before it acks.")


def test_a_steady_consumer_that_acks_its_prefetch_count_in_each_poll_is_no_batch():
    assert explain_slowdown(measure(), measure(4, 2))[0] == [Cause.INPUT]
