"""Tests that polls and rollups continue normally after future-dated history is dropped."""

import numpy as np
import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series import upkeep
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Upkeep
from brokers.metrics.series.read import read_series
from tests.brokers.metrics.series.histories import BEGIN, HOUR, MINUTE, Written, count_polls_in_level, samples_stored
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
DAY = 24 * HOUR


def poll(written: Written, start_ms: int, end_ms: int, ready: float, every_ms: int = MINUTE) -> None:
    """Store polls of one queue and run upkeep."""
    for at in range(start_ms, end_ms, every_ms):
        written.poll(at, {0: {"ready": ready}}, cadence_ms=every_ms)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert upkeep.maintain_history(written.broker.id, seconds=600) == 0


@pytest.mark.slow
@pytest.mark.parametrize("jump_ms", [0, 3 * HOUR, 365 * DAY])
def test_history_recovers_from_future_timestamps(jump_ms: int) -> None:
    written = Written(make_broker())
    # In the middle of a window of each level. Without a jump the clock ran too fast.
    cut_ms = BEGIN + 94 * MINUTE + 30_000
    poll(written, BEGIN, cut_ms, 1.0)
    poll(written, cut_ms + jump_ms + 1, cut_ms + jump_ms + 50 * MINUTE, 99.0)
    assert upkeep.delete_history_after(written.broker.id, cut_ms)
    assert samples_stored(written.broker.id) == list(range(BEGIN, cut_ms, MINUTE))

    end_ms = BEGIN + 200 * MINUTE
    poll(written, BEGIN + 95 * MINUTE, end_ms, 2.0)
    assert samples_stored(written.broker.id) == list(range(BEGIN, end_ms, MINUTE))
    assert count_polls_in_level(written, Level.MINUTE) == 180
    for step_ms in (1000, MINUTE, 10 * MINUTE, HOUR):
        series = read_series(written.broker.id, Kind.QUEUE, [0], ["ready"], BEGIN, BEGIN + 2 * DAY, step_ms=step_ms)
        assert len(series.times_ms) == len(range(BEGIN, end_ms, max(step_ms, MINUTE))), step_ms
        assert np.max(series.high["ready"]) == 2.0, step_ms

    poll(written, end_ms, BEGIN + 6 * DAY + 7 * HOUR, 2.0, every_ms=6 * HOUR)
    assert count_polls_in_level(written, Level.HOUR) == 200 + len(range(end_ms, BEGIN + 6 * DAY, 6 * HOUR))


@pytest.mark.gate
def test_history_cannot_be_dropped_during_maintenance(written: Written) -> None:
    Upkeep.objects.create(broker=written.broker, claim="other", claimed_until_ms=now_ms() + MINUTE)
    assert not upkeep.delete_history_after(written.broker.id, BEGIN)
    assert samples_stored(written.broker.id) == sorted(written.polls)
