"""The watcher: what it reads, what counts as news, that it ends with the last socket and outlives a silent database."""

from __future__ import annotations

import asyncio
import time

import pytest
from asgiref.sync import sync_to_async
from django.db import OperationalError, transaction
from pytest_django import DjangoAssertNumQueries

from brokers.collect.models import BrokerEvent, PollState
from brokers.jobs import services as jobs
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot
from dashboard.accounts.models import Role
from dashboard.accounts.rights import bump_epoch
from dashboard.live import snapshot_watcher as watcher_module
from dashboard.live.snapshot_watcher import JOBS, DatabaseState, SnapshotWatcher, news, read_state
from tests.support.builders import append_snapshot, make_broker, make_user, seen_queue

NOW_MS = time.time_ns() // 1_000_000


def queue(ready: float) -> dict[Kind, list[object]]:
    return {Kind.QUEUE: [seen_queue("/", "orders", ready=ready)]}


@pytest.mark.django_db
def test_it_asks_few_queries_however_many_brokers_there_are(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    for _ in range(4):
        append_snapshot(make_broker(), queue(1))  # type: ignore[arg-type]
    with django_assert_num_queries(8):
        first = read_state(DatabaseState(), NOW_MS)
    with django_assert_num_queries(7):
        second = read_state(first, NOW_MS)
    assert news(first, second) == frozenset()


@pytest.mark.django_db
def test_it_tells_of_which_broker_there_is_a_snapshot() -> None:
    one, two = make_broker(), make_broker()
    append_snapshot(one, queue(1))  # type: ignore[arg-type]
    first = read_state(DatabaseState(), NOW_MS)
    append_snapshot(two, queue(1))  # type: ignore[arg-type]
    second = read_state(first, NOW_MS)
    assert news(first, second) == frozenset({two.pk})
    assert second.highest > first.highest


@pytest.mark.django_db
def test_it_tells_of_a_snapshot_whose_transaction_ended_after_one_with_a_higher_id() -> None:
    one, two = make_broker(), make_broker()
    append_snapshot(one, queue(1))  # type: ignore[arg-type]
    late = append_snapshot(two, queue(1))  # type: ignore[arg-type]
    append_snapshot(one, queue(2))  # type: ignore[arg-type]
    payload = Snapshot.objects.filter(id=late.id).values().get()
    late.delete()
    first = read_state(DatabaseState(), NOW_MS)
    Snapshot.objects.create(**payload)
    second = read_state(first, NOW_MS)
    assert news(first, second) == frozenset({two.pk})
    assert news(second, read_state(second, NOW_MS)) == frozenset()


@pytest.mark.django_db
@pytest.mark.parametrize(
    "change",
    [
        {"failures": 1},
        {"last_tick_ms": NOW_MS + 1},
        {"definitions_ms": 5},
        {"error_sentence": "It hangs up.", "failures": 2},
    ],
)
def test_it_tells_of_a_poll_that_left_no_snapshot(change: dict[str, object]) -> None:
    one, two = make_broker(), make_broker()
    for broker in (one, two):
        append_snapshot(broker, queue(1))  # type: ignore[arg-type]
    first = read_state(DatabaseState(), NOW_MS)
    PollState.objects.filter(broker=one).update(**change)
    assert news(first, read_state(first, NOW_MS)) == frozenset({one.pk})


@pytest.mark.django_db
def test_it_tells_of_a_broker_that_becomes_late_as_time_passes() -> None:
    broker = make_broker(cadence_s=5)
    append_snapshot(broker, queue(1), at_ms=NOW_MS)  # type: ignore[arg-type]
    first = read_state(DatabaseState(), NOW_MS)
    assert news(first, read_state(first, NOW_MS + 12_000)) == frozenset()
    assert news(first, read_state(first, NOW_MS + 13_000)) == frozenset({broker.pk})


@pytest.mark.django_db
def test_it_takes_an_event_and_brokers_that_come_and_go_for_news_of_any() -> None:
    broker = make_broker()
    first = read_state(DatabaseState(), NOW_MS)
    BrokerEvent.objects.create(
        broker=broker, at_ms=1, kind="node_down", severity="critical", sentence="A node is down."
    )
    second = read_state(first, NOW_MS)
    assert news(first, second) is None
    other = make_broker()
    third = read_state(second, NOW_MS)
    assert news(second, third) is None
    other.delete()
    assert news(third, read_state(third, NOW_MS)) is None


@pytest.mark.django_db
def test_it_tells_of_jobs_that_go_on() -> None:
    broker = make_broker()
    first = read_state(DatabaseState(), NOW_MS)
    job = jobs.create("test", title="Test", broker=broker)
    second = read_state(first, NOW_MS)
    assert news(first, second) == frozenset({JOBS})
    assert news(second, read_state(second, NOW_MS)) == frozenset()
    jobs.cancel(job.pk)
    assert news(second, read_state(second, NOW_MS)) == frozenset({JOBS})


@pytest.mark.django_db
def test_it_sees_the_rights_epoch_grow() -> None:
    first = read_state(DatabaseState(), NOW_MS)
    bump_epoch()
    assert read_state(first, NOW_MS).epoch > first.epoch


@pytest.mark.django_db
def test_it_sees_a_snapshot_whose_transaction_ended_after_one_with_a_higher_id() -> None:
    one, two = make_broker(), make_broker()
    late = append_snapshot(one, queue(1))  # type: ignore[arg-type]
    append_snapshot(two, queue(1))  # type: ignore[arg-type]
    everything = read_state(DatabaseState(), NOW_MS)
    before = DatabaseState(
        snapshots={two.pk: everything.snapshots[two.pk]},
        highest=everything.highest,
        brokers=everything.brokers,
        event=everything.event,
        epoch=everything.epoch,
    )
    append_snapshot(two, queue(2))  # type: ignore[arg-type]
    found = read_state(before, NOW_MS)
    assert found.snapshots[one.pk] == late.pk
    assert one.pk in (news(before, found) or ())


class Woken:
    """Counts how often it is woken."""

    def __init__(self) -> None:
        self.woken: list[tuple[frozenset[int] | None, int]] = []
        self.event = asyncio.Event()
        self.lost = False

    def wake(self, brokers: frozenset[int] | None, epoch: int) -> None:
        self.woken.append((brokers, epoch))
        self.event.set()

    def lose(self) -> None:
        self.lost = True

    async def next(self) -> tuple[frozenset[int] | None, int]:
        """Return the newest news, once there are any since the last call."""
        await asyncio.wait_for(self.event.wait(), 20)
        self.event.clear()
        return self.woken[-1]


@pytest.mark.usefixtures("live_db")
async def test_it_wakes_for_what_is_new_and_ends_with_the_last_that_waits() -> None:
    broker = await sync_to_async(make_broker)()
    watcher, one, two = SnapshotWatcher(), Woken(), Woken()
    watcher.join(one)
    assert (await one.next())[0] is None
    watcher.join(two)
    # At once, as polls do, or it would be news twice.
    await sync_to_async(transaction.atomic(append_snapshot))(broker, queue(1))  # type: ignore[arg-type]
    brokers, epoch = await two.next()
    assert brokers == frozenset({broker.pk})
    await sync_to_async(make_user)(None, Role.VIEWER)
    while epoch == (grown := await one.next())[1]:
        pass
    assert grown[0] == frozenset()
    await watcher.leave(one)
    running = [task for task in asyncio.all_tasks() if task.get_name() == "snapshot watcher"]
    assert len(running) == 1
    await watcher.leave(two)
    assert running[0].done()


@pytest.mark.usefixtures("live_db")
@pytest.mark.parametrize("failure", [OperationalError("database is locked"), ValueError("a fault of ours")])
async def test_it_outlives_a_database_that_does_not_answer(
    failure: Exception, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    broken, failed, loop = True, asyncio.Event(), asyncio.get_running_loop()

    def looked(before: DatabaseState, now_ms: int) -> DatabaseState:
        if broken:
            loop.call_soon_threadsafe(failed.set)
            raise failure
        return read_state(before, now_ms)

    monkeypatch.setattr(watcher_module, "read_state", looked)
    monkeypatch.setattr(watcher_module, "_FAILED_INTERVAL_S", 0.05)
    watcher, one = SnapshotWatcher(), Woken()
    watcher.join(one)
    await asyncio.wait_for(failed.wait(), 20)
    await asyncio.sleep(0.3)
    assert not one.woken
    assert one.lost == isinstance(failure, OperationalError)
    assert caplog.text.count("Live updates are paused") == 1
    broken = False
    assert (await one.next())[0] is None
    await watcher.leave(one)
