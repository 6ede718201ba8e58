"""Tests for compaction, rollups and reads that run concurrently."""

import threading
from collections.abc import Iterator

import pytest
from django.db import close_old_connections, connection

from brokers.core import leases
from brokers.core.clock import now_ms
from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series import rollup, snapshots, spans, upkeep
from brokers.metrics.series.index import HistoryIndex, load_history_index
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Span, Upkeep
from brokers.metrics.series.snapshots import HistoryMovedError
from tests.brokers.metrics.series.histories import (
    BEGIN,
    HOUR,
    MINUTE,
    SLOTS,
    Written,
    assert_same,
    everything,
    samples_stored,
    walk,
)
from tests.support.builders import make_broker
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


def test_maintenance_stops_if_its_lock_is_lost(written: Written, monkeypatch: pytest.MonkeyPatch, clock) -> None:
    clock.freeze()
    done = []

    def run_slow_step() -> None:
        done.append(upkeep.maintain_history(written.broker.id))
        clock.now_ms += upkeep.CLAIM_MS * 9 // 10

    def lose_claim() -> None:
        run_slow_step()
        Upkeep.objects.update(claim="other")

    monkeypatch.setattr(
        upkeep,
        "iter_maintenance_steps",
        lambda _broker_id: iter([run_slow_step, run_slow_step, lose_claim, run_slow_step]),
    )
    assert upkeep.maintain_history(written.broker.id) == 3
    # No concurrent run got the claim, and upkeep left the lost claim alone.
    assert done == [0, 0, 0]
    assert Upkeep.objects.get(broker=written.broker).claim == "other"


def test_maintenance_waits_for_another_lock_to_expire(written: Written) -> None:
    Upkeep.objects.create(broker=written.broker, claim="other", claimed_until_ms=2**62 // 10**6)
    claim = Upkeep.objects.filter(broker=written.broker)
    soon = now_ms() + upkeep.CLAIM_MS // 2
    claim.update(claimed_until_ms=soon)
    assert upkeep.maintain_history(written.broker.id) == 0
    claim.update(claimed_until_ms=soon - upkeep.CLAIM_MS)
    assert upkeep.maintain_history(written.broker.id, seconds=0) == 1
    assert claim.get().claim == ""
    # Our clock was set back: no claim lasts for years.
    claim.update(claimed_until_ms=soon + 10 * upkeep.CLAIM_MS)
    assert upkeep.maintain_history(written.broker.id, seconds=0) == 1


@pytest.mark.django_db(transaction=True)
def test_concurrent_maintenance_preserves_history(monkeypatch: pytest.MonkeyPatch) -> None:
    written = Written(make_broker())
    walk(written, 3, BEGIN, BEGIN + 90 * MINUTE, cadence_ms=15_000, slots=SLOTS)
    before = everything(written)
    # Disable leases so that both run at once.
    monkeypatch.setattr(leases, "acquire_lease", lambda row, span_ms: leases.Lease(row, "both", span_ms))
    monkeypatch.setattr(leases.Lease, "renew", lambda _lease: True)
    failures: list[BaseException] = []
    together = threading.Barrier(2)

    def work() -> None:
        try:
            together.wait(timeout=scale_timeout(30))
            for _ in range(3):
                upkeep.maintain_history(written.broker.id, seconds=600)
        except BaseException as error:  # noqa: BLE001 # told by the test's own thread
            failures.append(error)
        finally:
            close_old_connections()
            connection.close()

    workers = [threading.Thread(target=work) for _ in range(2)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join(timeout=scale_timeout(120))
    assert failures == []
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert samples_stored(written.broker.id) == sorted(written.polls)
    assert_same(before, everything(written))


def test_reading_history_is_correct_during_concurrent_compaction(
    written: Written, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = everything(written)
    _compact_amid_the_next_read(written, monkeypatch)
    assert_same(before[:1], everything(written)[:1])
    assert Span.objects.exists()


def test_top_queues_are_correct_during_concurrent_compaction(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = (written.broker.id, Kind.QUEUE, "ready", 9, BEGIN, BEGIN + 50 * MINUTE)
    before = rank_objects_by_metric(*asked, by="max")
    assert before
    _compact_amid_the_next_read(written, monkeypatch)
    assert rank_objects_by_metric(*asked, by="max") == before
    assert Span.objects.exists()


def _compact_amid_the_next_read(written: Written, monkeypatch: pytest.MonkeyPatch) -> None:
    # Cached snapshots would not be read again.
    snapshots.clear_table_cache()
    moved: Iterator[int] = iter([1])

    def list_then_compact(broker_id: int) -> HistoryIndex:
        found = load_history_index(broker_id)
        for _ in moved:
            upkeep.maintain_history(written.broker.id, seconds=600)
        return found

    monkeypatch.setattr("brokers.metrics.series.history.load_history_index", list_then_compact)


def test_rollups_are_complete_after_a_conflict_with_another_process(monkeypatch: pytest.MonkeyPatch) -> None:
    written = Written(make_broker())
    for at in range(BEGIN, BEGIN + 13 * HOUR, 5 * MINUTE):
        written.poll(at, {0: {"ready": 1.0}}, cadence_ms=5 * MINUTE)
    plain = rollup.write_rollup
    replaced = iter([BEGIN + 5 * HOUR])

    def roll_up(broker_id: int, level: Level, start_ms: int, end_ms: int) -> None:
        # As if another process had moved snapshots of the fifth hour while they were read.
        if level is Level.MINUTE and start_ms == BEGIN + 5 * HOUR and next(replaced, None):
            raise HistoryMovedError
        plain(broker_id, level, start_ms, end_ms)

    monkeypatch.setattr(rollup, "write_rollup", roll_up)
    for _ in range(2):
        upkeep.maintain_history(written.broker.id, seconds=600)
    for level in (Level.MINUTE, Level.TEN_MINUTES):
        rolled = spans.list_history_periods(written.broker.id, BEGIN, BEGIN + 12 * HOUR, (level,))
        assert sum(int(span.sample_times.polls.sum()) for span in rolled) == 12 * 12, level
