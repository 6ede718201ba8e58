"""Tests for rates from counters that are too expensive to read on every poll."""

import numpy as np
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.rates import HOLDS_MS, compute_rates_with_forward_fill
from brokers.metrics.series.read import read_series
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.slow

BEGIN = 1_790_000_000_000
EVERY = 12  # one snapshot in twelve has the counters


def counts(number: int) -> dict[str, float]:
    """Return a counter that grows by ten per five-second snapshot and is reported once a minute."""
    return {"published": 10.0 * number} if number % EVERY == 0 else {}


@pytest.mark.django_db
@pytest.mark.parametrize("step_ms", [5_000, 10_000, 30_000, 60_000, 120_000, 300_000])
def test_rate_has_no_gaps_if_counters_are_polled_rarely(step_ms: int) -> None:
    broker = make_broker()
    for number in range(240):
        append_snapshot(
            broker,
            {Kind.QUEUE: [snapshot_queue("/", "q", ready=number, **counts(number))]},
            at_ms=BEGIN + number * 5_000,
        )
    found = read_series(
        broker.pk, Kind.QUEUE, [0], ["ready", "publish_rate"], BEGIN + 300_000, BEGIN + 1_200_000, step_ms=step_ms
    )
    assert len(found.times_ms) >= 900_000 // step_ms
    assert not np.isnan(found.values["ready"]).any()
    np.testing.assert_allclose(found.values["publish_rate"], 2.0)


def build_counter_series(number: int) -> tuple[np.ndarray, np.ndarray]:
    times = BEGIN + np.arange(number) * 5_000
    counter = np.where(np.arange(number) % EVERY == 0, np.arange(number) * 10.0, np.nan)
    return times, counter


def test_rate_is_unknown_until_the_counter_has_two_samples() -> None:
    times, counter = build_counter_series(60)
    found = compute_rates_with_forward_fill(times, counter, 12_500, np.ones(60, dtype=np.bool_))
    assert np.isnan(found[:EVERY]).all()
    np.testing.assert_allclose(found[EVERY:], 2.0)


def test_last_known_rate_expires_when_samples_stop() -> None:
    times, counter = build_counter_series(120)
    counter[EVERY * 3 :] = np.nan
    found = compute_rates_with_forward_fill(times, counter, 12_500, np.ones(120, dtype=np.bool_))
    last = times[EVERY * 2]
    assert np.isnan(found[times > last + HOLDS_MS]).all()
    assert not np.isnan(found[(times >= times[EVERY]) & (times <= last + HOLDS_MS)]).any()


def test_rate_is_unknown_in_gaps_and_incomplete_snapshots() -> None:
    times, counter = build_counter_series(60)
    times = np.where(np.arange(60) >= 30, times + 60_000, times)
    complete = np.ones(60, dtype=np.bool_)
    complete[20] = False
    found = compute_rates_with_forward_fill(times, counter, 12_500, complete)
    assert np.isnan(found[20])
    assert not np.isnan(found[[19, 21, 29]]).any()
    # The first reading after a gap has no predecessor.
    assert np.isnan(found[30 : EVERY * 4]).all()
    assert not np.isnan(found[EVERY * 4 :]).any()


def test_counter_reset_gives_no_negative_rate() -> None:
    times, counter = build_counter_series(60)
    counter[EVERY * 2 :] -= 10_000
    counter = np.where(counter < 0, counter + 9_900, counter)
    found = compute_rates_with_forward_fill(times, np.abs(counter), 12_500, np.ones(60, dtype=np.bool_))
    assert (found[~np.isnan(found)] >= 0).all()
