"""Tests for lossless, compact encoding of block columns."""

import base64
import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from numpy.typing import NDArray

from brokers.metrics.series import blocks, columns
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.samples import SampleTimes
from tests.brokers.metrics.series.histories import encode_block
from tests.support.examples import scale_examples

anything = st.one_of(
    st.floats(width=64),
    st.floats(width=32),
    st.integers(-5, 5).map(float),
    st.integers(-(2**53), 2**53).map(float),
    st.just(math.nan),
)


@st.composite
def matrices(draw: st.DrawFn) -> NDArray[np.float64]:
    """Draw a matrix with many duplicate, constant or unknown rows."""
    samples = draw(st.integers(1, 12))
    rows = draw(st.lists(st.lists(anything, min_size=samples, max_size=samples), min_size=1, max_size=6))
    kinds = draw(st.lists(st.integers(0, len(rows) + 1), min_size=1, max_size=12))
    found = []
    for kind in kinds:
        if kind < len(rows):
            found.append(rows[kind])
        else:
            found.append([rows[0][0] if kind == len(rows) else math.nan] * samples)
    return np.array(found, dtype=np.float64)


@settings(max_examples=scale_examples(150), deadline=None)
@given(st.one_of(matrices(), matrices().map(np.trunc)), st.sampled_from(["ready", "ready:total"]), st.data())
def test_column_round_trips(values: NDArray[np.float64], name: str, data: st.DataObject) -> None:
    objects, samples = values.shape
    rows = data.draw(st.lists(st.integers(0, objects - 1), max_size=8))
    column, stored = columns.encode_matrix(name, values)
    np.testing.assert_array_equal(columns.decode_rows(column, stored, objects, samples, range(objects)), values)
    np.testing.assert_array_equal(columns.decode_rows(column, stored, objects, samples, rows), values[rows])
    for row in range(objects):
        one = columns.decode_single_row(column, stored, samples, row)
        np.testing.assert_array_equal(np.broadcast_to(one, samples), values[row])


@settings(max_examples=scale_examples(60), deadline=None)
@given(matrices(), matrices())
def test_each_column_can_be_read_separately(one: NDArray[np.float64], two: NDArray[np.float64]) -> None:
    objects, samples = min(len(one), len(two)), min(one.shape[1], two.shape[1])
    one, two = one[:objects, :samples], two[:objects, :samples]
    slots = np.arange(64, 64 + objects, dtype=np.uint32)
    stored = encode_block(slots, samples, {"": np.ones((objects, samples)), "a": one, "b": two, "c": one})
    block = blocks.decode_block(stored, 1)
    assert block.slots.tolist() == slots.tolist()
    for name, values in (("a", one), ("b", two), ("c", one), ("d", np.full((objects, samples), np.nan))):
        np.testing.assert_array_equal(block.read_column(name, range(objects)), values)
        assert block.has_column(name) == bool((~np.isnan(values)).any())


def test_repetitive_data_takes_little_space() -> None:
    slots, samples = np.arange(64, dtype=np.uint32), 1440
    still = np.repeat(np.arange(64.0)[:, np.newaxis], samples, axis=1)
    moving = np.random.default_rng(1).poisson(5, (1, samples)).astype(float)
    bare = len(encode_block(slots, samples, {"": np.ones((64, samples))}))
    unknown = len(encode_block(slots, samples, {"": np.ones((64, samples)), "a": np.full((64, samples), math.nan)}))
    constant = len(encode_block(slots, samples, {"": np.ones((64, samples)), "a": still}))
    same = len(encode_block(slots, samples, {"": np.ones((64, samples)), "a": np.repeat(moving, 64, axis=0)}))
    twice = len(
        encode_block(
            slots,
            samples,
            {"": np.ones((64, samples)), "a": np.repeat(moving, 64, axis=0), "b": np.repeat(moving, 64, axis=0)},
        )
    )
    one = len(columns.encode_matrix("a", moving)[1])
    assert unknown == bare
    assert constant < bare + 500
    assert same < bare + one + 200
    assert twice < same + 50


def test_columns_stored_with_pcodec_are_still_readable() -> None:
    stored = base64.b64decode(
        "V0IxLgAAACi1L/0gJSkBAJQExAIABZGZpXJlYWR5FaJpNMQCAQDEBAcAAAAJkQLEAgD/CoAotS/9IAEJAABAABAAGAAAABwAgAM="
    )
    block = blocks.decode_block(stored, 0)
    np.testing.assert_array_equal(block.read_column("ready", [0, 1]), [[3, math.nan, 9, 4], [7, 7, 7, 7]])


def test_extreme_integers_are_stored_exactly() -> None:
    values = np.array([[1 - 2**53, 2**53 - 1, 1 - 2**53, 0, 2**53 - 1]], dtype=np.float64)
    column, stored = columns.encode_matrix("published", values)
    assert column.as_deltas
    np.testing.assert_array_equal(columns.decode_rows(column, stored, 1, 5, [0]), values)


def test_truncated_data_is_rejected() -> None:
    values = np.random.default_rng(1).poisson(5, (8, 100)).astype(float)
    stored = encode_block(np.arange(8, dtype=np.uint32), 100, {"": np.ones((8, 100)), "a": values})
    for cut in (2, 9, 40):
        with pytest.raises(CorruptBlockError):
            blocks.decode_block(stored[:cut], 0)
    with pytest.raises(CorruptBlockError, match="cut off"):
        blocks.decode_block(stored[:-5], 0).read_column("a", [0])


@given(st.lists(st.tuples(st.integers(1, 100_000), st.integers(1, 60_000), st.booleans()), min_size=1, max_size=30))
def test_timestamps_survive_encoding_and_decoding(polls: list[tuple[int, int, bool]]) -> None:
    ticks = SampleTimes(
        np.cumsum([gap for gap, _, _ in polls]) + 1_700_000_000_000,
        np.array([cadence for _, cadence, _ in polls]),
        np.array([complete for _, _, complete in polls]),
        np.ones(len(polls), dtype=np.int64),
        np.zeros(len(polls), dtype=np.int64),
    )
    found = blocks.decode_sample_times(blocks.encode_sample_times(ticks))
    for name in ("times_ms", "cadences_ms", "complete", "polls", "resolution_ms"):
        assert getattr(found, name).tolist() == getattr(ticks, name).tolist()
