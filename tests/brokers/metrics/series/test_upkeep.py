"""Tests that compaction and rollups keep every sample exactly once and change no results."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from django.db import OperationalError, connection
from django.test.utils import CaptureQueriesContext

from brokers.jobs.periodic.runner import run_task
from brokers.metrics.series import compact, sql, upkeep
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block, Snapshot, Span
from brokers.metrics.series.read import find_history_start_ms, read_series, read_series_by_object
from brokers.metrics.series.retention import Retention, set_retention
from dashboard.schedule import HISTORY
from tests.brokers.metrics.series.histories import (
    BEGIN,
    HOUR,
    MINUTE,
    SLOTS,
    Written,
    assert_same,
    count_polls_in_level,
    everything,
    list_spans_by_level,
    samples_stored,
)
from tests.support.builders import make_broker

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


@pytest.mark.slow
def test_maintenance_does_not_change_query_results(written: Written) -> None:
    before = everything(written)
    assert upkeep.maintain_history(written.broker.id, seconds=600) > 0
    assert list_spans_by_level(written.broker.id) == {
        Level.RAW: [(0, 120), (120, 130)],
        Level.MINUTE: [(0, 60), (60, 120)],
    }
    assert_same(before, everything(written))
    assert samples_stored(written.broker.id) == sorted(written.polls)
    assert find_history_start_ms(written.broker.id) == BEGIN
    assert everything(written)[1].resolution_ms == MINUTE
    # A second run has nothing to do.
    assert upkeep.maintain_history(written.broker.id) == 0


def test_rollups_and_raw_data_give_the_same_sums() -> None:
    written = Written(make_broker())
    random = np.random.default_rng(5)
    published = dict.fromkeys(range(100), 0.0)
    for poll in range(480):
        for slot in published:
            published[slot] += float(random.integers(0, 9))
        rows = {slot: {"ready": float(random.integers(0, 50)), "published": count} for slot, count in published.items()}
        written.poll(BEGIN + poll * 10_000, rows, cadence_ms=10_000)

    def read_sums() -> tuple[dict[str, np.ndarray], dict[str, np.ndarray], dict[str, np.ndarray]]:
        found = read_series(
            written.broker.id,
            Kind.QUEUE,
            range(100),
            ["ready", "publish_rate", "published"],
            BEGIN,
            BEGIN + 80 * MINUTE,
            step_ms=MINUTE,
        )
        return found.values, found.low, found.high

    before, low, high = read_sums()
    assert upkeep.maintain_history(written.broker.id, seconds=600) > 0
    assert Span.objects.filter(level=int(Level.MINUTE)).exists()
    after, least, greatest = read_sums()
    for name in ("ready", "publish_rate", "published"):
        np.testing.assert_allclose(after[name], before[name], rtol=1e-12)
        # A sum's bounds from rollups contain the true range and may be wider.
        known = ~np.isnan(low[name])
        assert (least[name][known] <= low[name][known] + 1e-9).all()
        assert (greatest[name][known] >= high[name][known] - 1e-9).all()


@pytest.mark.slow
@pytest.mark.parametrize("place", ["insert", "blocks", "delete", "end"])
def test_killed_maintenance_is_rolled_back_and_resumed(
    written: Written, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = everything(written)
    kills = iter(range(1, 100))
    due = next(kills)
    seen = 0

    class _KilledError(BaseException):
        pass

    def kill() -> None:
        nonlocal seen
        seen += 1
        if seen == due:
            raise _KilledError

    plain_save, plain_insert = Span.save, sql.insert_blocks

    def save(span: Span, **more: Any) -> None:
        if place == "insert":
            kill()
        plain_save(span, **more)

    def insert_blocks(*arguments: Any) -> None:
        if place == "blocks":
            kill()
        plain_insert(*arguments)
        if place == "end":
            kill()

    def kill_after_delete(
        execute: Callable[..., object], asked: str, params: object, many: bool, context: object
    ) -> object:
        if place == "delete" and asked.startswith("DELETE"):
            found = execute(asked, params, many, context)
            kill()
            return found
        return execute(asked, params, many, context)

    monkeypatch.setattr(Span, "save", save)
    monkeypatch.setattr(sql, "insert_blocks", insert_blocks)
    killed = 0
    with connection.execute_wrapper(kill_after_delete):
        while True:
            try:
                upkeep.maintain_history(written.broker.id, seconds=600)
                break
            except _KilledError:
                killed += 1
                # A process that was killed released nothing.
                seen, due = 0, next(kills)
                assert samples_stored(written.broker.id) == sorted(written.polls)
    assert killed >= 3
    assert_same(before, everything(written))
    assert samples_stored(written.broker.id) == sorted(written.polls)
    assert not Block.objects.filter(span__isnull=True).exists()


def test_maintenance_keeps_the_last_complete_snapshot(written: Written) -> None:
    end = max(written.polls)
    whole = Snapshot.objects.order_by("-id").values_list("id", flat=True)[0]
    for poll in range(1, 300):
        written.poll(end + poll * 10_000, {0: {"ready": 1.0}}, cadence_ms=10_000, complete=False)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert Snapshot.objects.filter(id=whole).exists()
    # The snapshot's window was compacted without it. It is in the rollups and expires with the other polls of its time.
    written.poll(end + 300 * 10_000, {0: {"ready": 1.0}}, cadence_ms=10_000)
    upkeep.maintain_history(written.broker.id, seconds=600)
    assert samples_stored(written.broker.id) == sorted(written.polls)
    assert count_polls_in_level(written, Level.MINUTE) == sum(at < BEGIN + 3 * HOUR for at in written.polls)
    set_retention(written.broker.id, Retention(raw_h=3))
    written.poll(end + 4 * HOUR, {0: {"ready": 1.0}})
    for _ in range(2):
        upkeep.maintain_history(written.broker.id, seconds=600)
    assert min(samples_stored(written.broker.id)) > end


def test_full_disk_leaves_history_unchanged(
    written: Written, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    before = everything(written)
    plain = sql.insert_blocks

    def raise_disk_full(*_: object, **__: object) -> None:
        raise OperationalError("database or disk is full")

    monkeypatch.setattr(sql, "insert_blocks", raise_disk_full)
    run_task(HISTORY)
    assert "database or disk is full" in caplog.text
    assert not Span.objects.exists()
    assert_same(before, everything(written))
    monkeypatch.setattr(sql, "insert_blocks", plain)
    run_task(HISTORY)
    assert Span.objects.exists()
    assert samples_stored(written.broker.id) == sorted(written.polls)


def test_reading_only_timestamps_loads_no_metric_data(written: Written) -> None:
    upkeep.maintain_history(written.broker.id, seconds=600)
    with CaptureQueriesContext(connection) as asked:
        found = read_series(written.broker.id, Kind.QUEUE, SLOTS, [], BEGIN, BEGIN + HOUR, step_ms=MINUTE)
    assert len(found.times_ms) > 50
    assert not [one["sql"] for one in asked.captured_queries if "series_block" in one["sql"]]


def test_corrupt_data_is_returned_as_a_gap(written: Written) -> None:
    upkeep.maintain_history(written.broker.id, seconds=600)
    Block.objects.filter(group=0).update(payload=b"\0" * 30)
    found = read_series_by_object(
        written.broker.id, Kind.QUEUE, SLOTS, ["ready"], BEGIN, BEGIN + 100 * MINUTE, step_ms=1000
    )
    known = ~np.isnan(found.values["ready"])
    assert known.any(axis=1).tolist() == [False, False, False, True, True]


def test_maintenance_without_history_does_nothing() -> None:
    assert upkeep.maintain_history(make_broker().id) == 0
    assert upkeep.maintain_history(-1) == 0
    assert compact.load_compactable_snapshots(-1) is None
