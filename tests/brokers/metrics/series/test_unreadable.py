"""Tests that corrupt history reads as a gap and doesn't stop upkeep."""

import random
from collections.abc import Iterator

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series import blocks, codec, snapshots, upkeep
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block, Span
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.metrics.series.read import find_history_start_ms, read_series, read_series_by_object
from brokers.metrics.series.samples import SampleTimes
from tests.brokers.metrics.series.histories import BEGIN, Written, encode_block, walk
from tests.support.builders import make_broker

pytestmark = pytest.mark.slow

MINUTE, HOUR = 60_000, 3_600_000
SLOTS = [0, 1, 63, 64, 200]
METRICS = ["ready", "publish_rate", "capacity"]


@pytest.fixture
def written(db: None) -> Written:
    """An hour and three quarters of history."""
    found = Written(make_broker())
    walk(found, 1, BEGIN, BEGIN + 105 * MINUTE, cadence_ms=10_000, slots=SLOTS)
    return found


def read_all(written: Written) -> list[int]:
    """Run every kind of read that pages use, and return the number of known points for each step size."""
    broker, end = written.broker.id, max(written.polls)
    known = []
    for step in (1000, MINUTE, 10 * MINUTE):
        each = read_series_by_object(broker, Kind.QUEUE, SLOTS, METRICS, BEGIN, end, step_ms=step)
        known.append(int((~np.isnan(each.values["ready"])).sum()))
        read_series(broker, Kind.QUEUE, SLOTS, METRICS, BEGIN, end, step_ms=step)
    for by in ("mean", "max", "last"):
        rank_objects_by_metric(broker, Kind.QUEUE, "ready", 3, BEGIN, end, by=by)
        rank_objects_by_metric(broker, Kind.QUEUE, "publish_rate", 3, BEGIN, end, by=by)
    read_snapshots_at(broker, Kind.QUEUE, ["ready"], list(range(BEGIN, end, 10 * MINUTE)))
    assert find_history_start_ms(broker) is not None
    by_broker.clear_broker_caches(broker)
    assert get_latest_snapshot(broker) is not None
    return known


@pytest.mark.parametrize("level", [Level.RAW, Level.MINUTE])
@pytest.mark.parametrize("ticks", [b"", b"\0" * 40, b"\5\0\0\0nothing of ours"])
def test_corrupt_timestamps_are_read_as_a_gap(written: Written, level: Level, ticks: bytes) -> None:
    upkeep.maintain_history(written.broker.id, seconds=600)
    whole = read_all(written)
    first = Span.objects.filter(level=int(level)).order_by("start_ms").values_list("id", flat=True)[0]
    Span.objects.filter(id=first).update(ticks=ticks)
    snapshots.clear_table_cache()
    left = read_all(written)
    assert any(0 < some < all_ for some, all_ in zip(left, whole, strict=True))
    # Later upkeep isn't blocked by the corrupt span.
    walk(written, 2, BEGIN + 105 * MINUTE, BEGIN + 260 * MINUTE, cadence_ms=10_000, slots=SLOTS)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert upkeep.maintain_history(written.broker.id, seconds=600) == 0
    assert Span.objects.filter(level=int(Level.MINUTE), end_ms=BEGIN + 4 * HOUR).exists()
    read_all(written)


@pytest.mark.parametrize("where", [0.2, 0.5, 0.9])
def test_corrupt_bytes_do_not_break_reads_or_maintenance(written: Written, where: float) -> None:
    upkeep.maintain_history(written.broker.id, seconds=600)
    for row in Block.objects.all():
        payload = bytearray(row.payload)
        for place in range(int(len(payload) * where), min(len(payload), int(len(payload) * where) + 40)):
            payload[place] ^= 0x5A
        Block.objects.filter(id=row.id).update(payload=bytes(payload))
    read_all(written)
    walk(written, 2, BEGIN + 105 * MINUTE, BEGIN + 260 * MINUTE, cadence_ms=10_000, slots=SLOTS)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert upkeep.maintain_history(written.broker.id, seconds=600) == 0
    read_all(written)


def test_data_with_the_wrong_sample_count_is_skipped(written: Written) -> None:
    upkeep.maintain_history(written.broker.id, seconds=600)
    whole = read_all(written)
    short = encode_block(
        np.array([0, 1], dtype=np.uint32), 2, {blocks.PRESENCE: np.ones((2, 2)), "ready": np.ones((2, 2))}
    )
    Block.objects.filter(group=0, span__level=int(Level.RAW)).update(payload=short)
    assert read_all(written)[0] < whole[0]
    walk(written, 2, BEGIN + 105 * MINUTE, BEGIN + 260 * MINUTE, cadence_ms=10_000, slots=SLOTS)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert upkeep.maintain_history(written.broker.id, seconds=600) == 0
    read_all(written)


def _generate_corruptions(payload: bytes, seed: int) -> Iterator[bytearray]:
    """Yield copies of a payload, each with one random byte changed or its end cut off."""
    chance = random.Random(seed)
    for _ in range(3000):
        changed = bytearray(payload)
        if chance.random() < 0.2:
            del changed[chance.randrange(len(changed)) :]
        else:
            changed[chance.randrange(len(changed))] = chance.randrange(256)
        yield changed


def test_corrupt_timestamps_raise_no_unexpected_errors() -> None:
    count = 60
    times = BEGIN + np.arange(count, dtype=np.int64) * 10_007
    polls = SampleTimes(
        times,
        np.full(count, 10_000, dtype=np.int64),
        np.arange(count) % 7 > 0,
        np.ones(count, dtype=np.int64),
        np.zeros(count, dtype=np.int64),
    )
    payload = blocks.encode_sample_times(polls)
    assert blocks.decode_sample_times(payload).times_ms.tolist() == times.tolist()
    refused = 0
    for changed in _generate_corruptions(payload, 7):
        try:
            found = blocks.decode_sample_times(bytes(changed))
        except CorruptBlockError:
            refused += 1
        else:
            lengths = {len(found.times_ms), len(found.cadences_ms), len(found.complete), len(found.polls)}
            assert lengths == {len(found)}
            assert len(found.resolution_ms) == len(found)
    assert refused > 500


def test_corrupt_snapshot_raises_no_unexpected_errors() -> None:
    slots = np.arange(0, 300, 2, dtype=np.uint32)
    columns = {"ready": np.arange(150.0), "capacity": np.arange(150.0) / 7, "published": np.arange(150.0) * 1e9}
    payload = codec.encode_snapshot(Snapshot(BEGIN, {Kind.QUEUE: Table(slots, columns)}))
    refused = 0
    for changed in _generate_corruptions(payload, 3):
        for ask in (
            codec.decode_snapshot,
            codec.validate_payload,
            lambda data: codec.decode_packed_table(data, Kind.QUEUE, ["ready"]),
        ):
            try:
                ask(bytes(changed))
            except CorruptSnapshotError:
                refused += 1
    assert refused > 500
