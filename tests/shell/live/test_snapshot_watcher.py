"""Tests for the watcher that detects database changes and wakes live sockets."""

import asyncio
import time

import pytest
from asgiref.sync import sync_to_async
from django.db import OperationalError, transaction
from pytest_django import DjangoAssertNumQueries

from brokers.jobs import services as jobs
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.polling.models import BrokerEvent, PollState
from dashboard.accounts.models import Role
from dashboard.accounts.rights import increment_epoch
from dashboard.shell.live import snapshot_watcher as watcher_module
from dashboard.shell.live.snapshot_watcher import (
    JOBS,
    DatabaseState,
    SnapshotWatcher,
    find_changed_brokers,
    read_database_state,
    wait_for_poll_result,
)
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

NOW_MS = time.time_ns() // 1_000_000


def make_queue_tables(ready: float) -> dict[Kind, list[object]]:
    return {Kind.QUEUE: [snapshot_queue("/", "orders", ready=ready)]}


@pytest.mark.django_db
def test_query_count_is_independent_of_broker_count(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    for _ in range(4):
        append_snapshot(make_broker(), make_queue_tables(1))  # type: ignore[arg-type]
    with django_assert_num_queries(7):
        first = read_database_state(DatabaseState(), NOW_MS)
    with django_assert_num_queries(6):
        second = read_database_state(first, NOW_MS)
    assert find_changed_brokers(first, second) == frozenset()


@pytest.mark.django_db
def test_watcher_reports_the_broker_that_has_a_new_snapshot() -> None:
    one, two = make_broker(), make_broker()
    append_snapshot(one, make_queue_tables(1))  # type: ignore[arg-type]
    first = read_database_state(DatabaseState(), NOW_MS)
    append_snapshot(two, make_queue_tables(1))  # type: ignore[arg-type]
    second = read_database_state(first, NOW_MS)
    assert find_changed_brokers(first, second) == frozenset({two.pk})
    assert second.progress.highest_snapshot_id > first.progress.highest_snapshot_id


@pytest.mark.django_db
def test_snapshot_committed_out_of_order_is_reported_once() -> None:
    one, two = make_broker(), make_broker()
    append_snapshot(one, make_queue_tables(1))  # type: ignore[arg-type]
    late = append_snapshot(two, make_queue_tables(1))  # type: ignore[arg-type]
    append_snapshot(one, make_queue_tables(2))  # type: ignore[arg-type]
    payload = Snapshot.objects.filter(id=late.id).values().get()
    late.delete()
    first = read_database_state(DatabaseState(), NOW_MS)
    Snapshot.objects.create(**payload)
    second = read_database_state(first, NOW_MS)
    assert find_changed_brokers(first, second) == frozenset({two.pk})
    assert find_changed_brokers(second, read_database_state(second, NOW_MS)) == frozenset()


@pytest.mark.django_db
@pytest.mark.parametrize(
    "change",
    [
        {"failures": 1},
        {"last_tick_ms": NOW_MS + 1},
        {"definitions_ms": 5},
        {"error_detail": "It hangs up.", "failures": 2},
    ],
)
def test_watcher_notices_a_poll_that_stored_no_snapshot(change: dict[str, object]) -> None:
    one, two = make_broker(), make_broker()
    for broker in (one, two):
        append_snapshot(broker, make_queue_tables(1))  # type: ignore[arg-type]
    first = read_database_state(DatabaseState(), NOW_MS)
    PollState.objects.filter(broker=one).update(**change)
    assert find_changed_brokers(first, read_database_state(first, NOW_MS)) == frozenset({one.pk})


@pytest.mark.django_db
def test_watcher_notices_when_a_brokers_data_becomes_stale() -> None:
    broker = make_broker(cadence_s=5)
    append_snapshot(broker, make_queue_tables(1), at_ms=NOW_MS)  # type: ignore[arg-type]
    first = read_database_state(DatabaseState(), NOW_MS)
    assert find_changed_brokers(first, read_database_state(first, NOW_MS + 12_000)) == frozenset()
    assert find_changed_brokers(first, read_database_state(first, NOW_MS + 13_000)) == frozenset({broker.pk})


@pytest.mark.django_db
def test_changing_a_broker_notifies_all_subscribers() -> None:
    broker = make_broker()
    first = read_database_state(DatabaseState(), NOW_MS)
    BrokerEvent.objects.create(broker=broker, at_ms=1, kind="node_down", severity="critical", title="A node is down.")
    second = read_database_state(first, NOW_MS)
    assert find_changed_brokers(first, second) is None
    other = make_broker()
    third = read_database_state(second, NOW_MS)
    assert find_changed_brokers(second, third) is None
    other.delete()
    assert find_changed_brokers(third, read_database_state(third, NOW_MS)) is None


@pytest.mark.django_db
def test_job_changes_are_reported() -> None:
    broker = make_broker()
    first = read_database_state(DatabaseState(), NOW_MS)
    job = jobs.create_job("test", title="Test", broker=broker)
    second = read_database_state(first, NOW_MS)
    assert find_changed_brokers(first, second) == frozenset({JOBS})
    assert find_changed_brokers(second, read_database_state(second, NOW_MS)) == frozenset()
    jobs.cancel_job(job.pk)
    assert find_changed_brokers(second, read_database_state(second, NOW_MS)) == frozenset({JOBS})


@pytest.mark.django_db
def test_watcher_detects_changed_permissions() -> None:
    first = read_database_state(DatabaseState(), NOW_MS)
    increment_epoch()
    assert read_database_state(first, NOW_MS).epoch > first.epoch


@pytest.mark.django_db
def test_snapshot_committed_out_of_order_is_not_missed() -> None:
    one, two = make_broker(), make_broker()
    late = append_snapshot(one, make_queue_tables(1))  # type: ignore[arg-type]
    append_snapshot(two, make_queue_tables(1))  # type: ignore[arg-type]
    everything = read_database_state(DatabaseState(), NOW_MS)
    before = DatabaseState(
        snapshots={two.pk: everything.snapshots[two.pk]},
        progress=everything.progress,
        statuses=everything.statuses,
        brokers=everything.brokers,
        event=everything.event,
        epoch=everything.epoch,
    )
    append_snapshot(two, make_queue_tables(2))  # type: ignore[arg-type]
    found = read_database_state(before, NOW_MS)
    assert found.snapshots[one.pk] == late.pk
    assert one.pk in (find_changed_brokers(before, found) or ())


class RecordingListener:
    """A listener that records its wake-ups."""

    def __init__(self) -> None:
        self.woken: list[tuple[frozenset[int] | None, int]] = []
        self.event = asyncio.Event()
        self.lost = False

    def on_brokers_changed(self, brokers: frozenset[int] | None, epoch: int) -> None:
        self.woken.append((brokers, epoch))
        self.event.set()

    def on_keepalive(self) -> None: ...

    def on_database_unavailable(self) -> None:
        self.lost = True

    async def next(self) -> tuple[frozenset[int] | None, int]:
        """Wait for a wake-up since the last call and return the newest."""
        await asyncio.wait_for(self.event.wait(), 20)
        self.event.clear()
        return self.woken[-1]


@pytest.mark.usefixtures("live_db")
async def test_watcher_stops_when_the_last_listener_leaves() -> None:
    broker = await sync_to_async(make_broker)()
    watcher, one, two = SnapshotWatcher(), RecordingListener(), RecordingListener()
    watcher.add_listener(one)
    assert (await one.next())[0] is None
    watcher.add_listener(two)
    # Use one transaction, as polls do, so that there is only one update.
    await sync_to_async(transaction.atomic(append_snapshot))(broker, make_queue_tables(1))  # type: ignore[arg-type]
    brokers, epoch = await two.next()
    assert brokers == frozenset({broker.pk})
    await sync_to_async(make_user)(None, Role.VIEWER)
    while epoch == (grown := await one.next())[1]:
        pass
    assert grown[0] == frozenset()
    await watcher.remove_listener(one)
    running = [task for task in asyncio.all_tasks() if task.get_name() == "snapshot watcher"]
    assert len(running) == 1
    await watcher.remove_listener(two)
    assert running[0].done()


@pytest.mark.usefixtures("live_db")
@pytest.mark.parametrize("failure", [OperationalError("database is locked"), ValueError("a fault of ours")])
async def test_watcher_survives_database_errors(
    failure: Exception, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    broken, failed, loop = True, asyncio.Event(), asyncio.get_running_loop()

    def read_state_or_fail(before: DatabaseState, now_ms: int) -> DatabaseState:
        if broken:
            loop.call_soon_threadsafe(failed.set)
            raise failure
        return read_database_state(before, now_ms)

    monkeypatch.setattr(watcher_module, "read_database_state", read_state_or_fail)
    monkeypatch.setattr(watcher_module, "_FAILED_INTERVAL_S", 0.05)
    watcher, one = SnapshotWatcher(), RecordingListener()
    watcher.add_listener(one)
    await asyncio.wait_for(failed.wait(), 20)
    await asyncio.sleep(0.3)
    assert not one.woken
    assert one.lost == isinstance(failure, OperationalError)
    assert caplog.text.count("Live updates are paused") == 1
    broken = False
    assert (await one.next())[0] is None
    await watcher.remove_listener(one)


@pytest.mark.usefixtures("live_db")
async def test_running_poll_is_watched_until_its_snapshot_is_stored() -> None:
    broker = await sync_to_async(make_broker)()
    await sync_to_async(append_snapshot)(broker, make_queue_tables(1))
    idle = await sync_to_async(read_database_state)(DatabaseState(), NOW_MS)
    await PollState.objects.aupdate(claimed_until_ms=NOW_MS + 1)
    polling = await sync_to_async(read_database_state)(idle, NOW_MS)
    assert (idle.is_poll_running, polling.is_poll_running) == (False, True)
    waiting = asyncio.create_task(wait_for_poll_result(polling.progress, 600))
    await wait_for_poll_result(polling.progress, 0.1)
    assert not waiting.done()
    await sync_to_async(append_snapshot)(broker, make_queue_tables(2))
    await asyncio.wait_for(waiting, 20)
