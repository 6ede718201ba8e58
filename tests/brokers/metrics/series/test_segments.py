"""Tests that the shortcut for constant objects doesn't change rollup samples."""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from numpy.typing import NDArray

from brokers.metrics.series.codec import PackedTable
from brokers.metrics.series.history_segment import HistorySegment, build_snapshot_times
from brokers.metrics.series.index import SnapshotRow
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.samples import FIELDS, aggregate_samples, find_interval_start_indexes
from tests.brokers.metrics.series.histories import BEGIN
from tests.support.examples import scale_examples

POLLS, PACE_MS = 24, 10_000
# A gauge, a rarely read gauge, a state, a counter and an always unknown metric.
METRICS = ["ready", "memory", "consumer_state", "published", "capacity"]

figures = st.one_of(st.integers(0, 9).map(float), st.sampled_from([0.1, 0.7, 12.5]), st.just(math.nan))
rows = st.one_of(
    figures.map(lambda one: [one] * POLLS),
    st.lists(figures, min_size=POLLS, max_size=POLLS),
    # Read at every sixth poll.
    st.lists(figures, min_size=POLLS, max_size=POLLS).map(
        lambda row: [one if place % 6 == 0 else math.nan for place, one in enumerate(row)]
    ),
)


@pytest.mark.slow
@settings(max_examples=scale_examples(60), deadline=None)
@given(st.data(), st.integers(1, 12), st.integers(0, 8))
def test_downsampling_matches_the_aggregated_raw_samples(data: st.DataObject, objects: int, first: int) -> None:
    matrices = {name: np.array([data.draw(rows) for _ in range(objects)]) for name in METRICS[:-1]}
    away = data.draw(st.sets(st.tuples(st.integers(0, objects - 1), st.integers(0, POLLS - 1)), max_size=6))
    snapshots = [SnapshotRow(place, BEGIN + place * PACE_MS, 0, PACE_MS, True) for place in range(POLLS)]
    segment = HistorySegment(Level.RAW, build_snapshot_times(snapshots), first, [], snapshots, np.arange(POLLS))
    slots = np.arange(objects, dtype=np.uint32)
    tables = [
        _make_table(place, matrices, [slot for slot in range(objects) if (slot, place) not in away])
        for place in range(POLLS)
    ]
    there, plain = segment.read_metric_samples(Kind.QUEUE, slots, METRICS, {}, tables)
    there_then, stepped = segment.read_metric_samples(Kind.QUEUE, slots, METRICS, {}, tables, step_ms=60_000)
    begins = find_interval_start_indexes(segment.times_in_range, 0, 60_000)
    np.testing.assert_array_equal(there_then, np.add.reduceat(there, begins, axis=1))
    for name in METRICS:
        expected = aggregate_samples(plain[name], begins)
        for field in FIELDS:
            got = getattr(stepped[name], field)
            assert got == pytest.approx(getattr(expected, field), rel=1e-12, nan_ok=True), (name, field)


def _make_table(place: int, matrices: dict[str, NDArray[np.float64]], here: list[int]) -> tuple[int, PackedTable]:
    columns = {name: values[here, place] for name, values in matrices.items()}
    return place, PackedTable(np.array(here, dtype=np.uint32), columns)
