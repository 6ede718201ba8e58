"""Tests that compaction builds identical blocks for any batch size."""

from collections.abc import Mapping, Sequence

import numpy as np
import pytest

from brokers.metrics.series import blocks, codec, compact, store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.registry.models import Broker
from tests.brokers.metrics.series.histories import BEGIN, encode_block
from tests.support.builders import make_broker
from tests.support.simulated.snapshots import SnapshotSimulator

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
OBJECTS = 200
POLLS = 130

Stored = Mapping[tuple[Kind, int], bytes]


@pytest.fixture
def frames() -> list[Snapshot]:
    """Twenty-one minutes of snapshots with changing queues and some rarely read metrics."""
    return list(SnapshotSimulator(OBJECTS).generate_snapshots(BEGIN, 10_000, POLLS))


def build_expected_blocks(snapshots: Sequence[Snapshot], names: Sequence[str] | None = None) -> Stored:
    """Build the expected blocks from whole matrices, independently of the compaction code."""
    found: dict[tuple[Kind, int], bytes] = {}
    for kind in Kind:
        slots = sorted({int(slot) for snapshot in snapshots for slot in snapshot.table(kind).slots})
        metrics = sorted({name for snapshot in snapshots for name in snapshot.table(kind).columns})
        for group in sorted({slot // blocks.GROUP for slot in slots}):
            mine = [slot for slot in slots if slot // blocks.GROUP == group]
            there = np.array([[float(slot in snapshot.table(kind).slots) for snapshot in snapshots] for slot in mine])
            columns = {
                name: np.array([[snapshot.table(kind).value(slot, name) for snapshot in snapshots] for slot in mine])
                for name in metrics
            }
            whole = {blocks.PRESENCE: there, **columns}
            found[kind, group] = encode_block(np.array(mine, dtype=np.uint32), len(snapshots), whole)
    return found


def load_blocks() -> Stored:
    rows = Block.objects.values_list("kind", "group", "payload")
    return {(Kind(kind), group): bytes(payload) for kind, group, payload in rows}


def store_snapshots(broker: Broker, snapshots: Sequence[Snapshot]) -> None:
    for snapshot in snapshots:
        store.save_snapshot(broker.id, snapshot, 10_000)


def compact_first(broker: Broker) -> None:
    log = compact.load_compactable_snapshots(broker.id)
    assert log is not None
    compact.compact_snapshots_in_time_window(broker.id, log, BEGIN, BEGIN + 600_000)


@pytest.mark.parametrize(("stored_at_once", "floats_at_once"), [(8_000_000, 250_000), (9_000, 8_000), (1, 1)])
def test_compaction_result_does_not_depend_on_batch_size(
    frames: list[Snapshot], stored_at_once: int, floats_at_once: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compact, "_STORED_AT_ONCE", stored_at_once)
    monkeypatch.setattr(compact, "_FLOATS_AT_ONCE", floats_at_once)
    broker = make_broker()
    store_snapshots(broker, frames)
    compact_first(broker)
    assert load_blocks() == build_expected_blocks(frames[:60])


def test_corrupt_snapshot_becomes_a_gap(frames: list[Snapshot]) -> None:
    broker = make_broker()
    store_snapshots(broker, frames)
    broken = StoredSnapshot.objects.get(at_ms=frames[20].at_ms)
    StoredSnapshot.objects.filter(id=broken.id).update(payload=bytes(broken.payload)[:-40])
    compact_first(broker)
    gap = codec.Snapshot(frames[20].at_ms)
    assert load_blocks() == build_expected_blocks([*frames[:20], gap, *frames[21:60]])
