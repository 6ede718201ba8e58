"""Tests for encoding and decoding snapshots."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot, encode_snapshot
from brokers.metrics.series.metrics import Kind

FIGURES = st.one_of(
    st.just(float("nan")),
    st.integers(0, 300).map(float),
    st.sampled_from([254.0, 255.0, 65534.0, 65535.0, 4294967294.0, 4294967295.0, 2.0**53 - 1, 2.0**53, 2.0**63]),
    st.floats(allow_infinity=True),
)
SLOTS = st.lists(st.integers(0, 2**32 - 1), unique=True, max_size=12).map(sorted)


@st.composite
def tables(draw: st.DrawFn) -> Table:
    slots = draw(SLOTS)
    names = draw(st.lists(st.sampled_from(["ready", "unacked", "published"]), unique=True))
    columns = {name: draw(st.lists(FIGURES, min_size=len(slots), max_size=len(slots))) for name in names}
    return Table(np.array(slots, dtype=np.uint32), {name: np.array(found) for name, found in columns.items()})


SNAPSHOTS = st.builds(
    Snapshot, st.integers(0, 2**52), st.dictionaries(st.sampled_from(list(Kind)), tables(), max_size=3), st.booleans()
)


@given(SNAPSHOTS)
def test_snapshot_round_trips(frame: Snapshot) -> None:
    found = decode_snapshot(encode_snapshot(frame))
    assert (found.at_ms, found.complete, set(found.tables)) == (frame.at_ms, frame.complete, set(frame.tables))
    for kind, table in frame.tables.items():
        assert found.table(kind).slots.tolist() == table.slots.tolist()
        for name, values in table.columns.items():
            np.testing.assert_array_equal(found.table(kind).column(name), values)


@given(SNAPSHOTS, st.sampled_from(list(Kind)), st.sampled_from(["ready", "unacked"]))
def test_partial_and_full_decoding_give_the_same_values(frame: Snapshot, kind: Kind, metric: str) -> None:
    payload = encode_snapshot(frame)
    part = decode_snapshot(payload, (kind,), (metric,))
    assert set(part.tables) <= {kind}
    assert all(set(table.columns) <= {metric} for table in part.tables.values())
    np.testing.assert_array_equal(part.table(kind).column(metric), decode_snapshot(payload).table(kind).column(metric))
    assert part.table(kind).slots.tolist() == frame.table(kind).slots.tolist()


@given(SNAPSHOTS, st.integers(0, 10_000))
def test_truncated_snapshot_is_rejected(frame: Snapshot, length: int) -> None:
    payload = encode_snapshot(frame)
    if length >= len(payload):
        return
    with pytest.raises(CorruptSnapshotError):
        decode_snapshot(payload[:length])


@given(st.binary(max_size=60))
def test_random_bytes_are_rejected(payload: bytes) -> None:
    with pytest.raises(CorruptSnapshotError):
        decode_snapshot(payload)


def test_missing_values_read_as_nan() -> None:
    table = Table(np.array([3, 7], dtype=np.uint32), {"ready": np.array([1.0, 2.0])})
    assert table.value(7, "ready") == 2
    assert np.isnan([table.value(5, "ready"), table.value(9, "ready"), table.value(3, "unacked")]).all()
    assert np.isnan(table.column("unacked")).all()
    assert len(Snapshot(0).table(Kind.QUEUE).slots) == 0


def test_encoding_rejects_mismatched_columns_and_unsorted_objects() -> None:
    with pytest.raises(ValueError, match="1 values for 2 slots"):
        encode_snapshot(Snapshot(0, {Kind.QUEUE: Table(np.array([1, 2], dtype=np.uint32), {"ready": np.array([1.0])})}))
    with pytest.raises(ValueError, match="ascend"):
        encode_snapshot(Snapshot(0, {Kind.QUEUE: Table(np.array([2, 1], dtype=np.uint32), {})}))


def test_snapshot_of_10000_queues_is_under_20_kb() -> None:
    slots = np.arange(10_000, dtype=np.uint32)
    counted = np.random.default_rng(1).integers(0, 1000, 10_000).astype(float)
    snapshot = Snapshot(0, {Kind.QUEUE: Table(slots, {"ready": np.zeros(10_000), "published": counted})})
    assert len(encode_snapshot(snapshot)) < 20_000
