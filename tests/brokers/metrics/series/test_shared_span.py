"""Tests for reading a raw span that a minute rollup partly overlaps."""

import numpy as np
import pytest

from brokers.metrics.series import blocks, spans
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import read_series_by_object
from brokers.metrics.series.samples import SampleTimes
from brokers.metrics.series.spans import NewBlock, NewHistoryPeriod
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
START = 7_200_000 * 236_000
MINUTE = 60_000


def make_sample_times(first: int, last: int, resolution_ms: int) -> SampleTimes:
    times = START + np.arange(first, last, dtype=np.int64) * MINUTE
    count = len(times)
    ones = np.ones(count, dtype=np.int64)
    return SampleTimes(times, ones * MINUTE, ones.astype(np.bool_), ones, ones * resolution_ms)


def write(broker_id: int, level: Level, first: int, last: int, columns: tuple[str, ...]) -> None:
    shared = make_sample_times(first, last, 0 if level is Level.RAW else MINUTE)
    values = np.arange(first, last, dtype=np.float64)[np.newaxis]
    builder = blocks.BlockBuilder(np.array([2], dtype=np.uint32), len(shared))
    builder.add(blocks.PRESENCE, np.ones_like(values))
    for name in columns:
        builder.add(name, np.ones_like(values) if name.endswith("weight") else values)
    block = NewBlock(Kind.QUEUE, 0, builder.to_bytes(), builder.known)
    spans.save_history_period(
        broker_id, NewHistoryPeriod(level, START + first * MINUTE, START + last * MINUTE, shared, [block])
    )


def test_queue_without_history_does_not_affect_other_series() -> None:
    broker = make_broker()
    write(broker.id, Level.RAW, 0, 120, ("ready",))
    rolled = tuple(f"ready:{field}" for field in ("last", "low", "high", "total", "weight"))
    write(broker.id, Level.MINUTE, 60, 75, rolled)
    found = read_series_by_object(
        broker.id, Kind.QUEUE, [2, 640], ["ready"], START, START + 119 * MINUTE, step_ms=MINUTE
    )
    there = found.values["ready"][0]
    assert there[~np.isnan(there)].tolist() == [float(minute) for minute in range(120)]
    assert np.isnan(found.values["ready"][1]).all()
