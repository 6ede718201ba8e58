"""The runner isolates, limits and records periodic tasks."""

from functools import partial

import pytest

from brokers.jobs.periodic import status, watchdog
from brokers.jobs.periodic.models import TaskStatus
from brokers.jobs.periodic.parts import record_skip, run_part
from brokers.jobs.periodic.runner import is_task_due, run_task
from brokers.jobs.periodic.task import PeriodicTask
from tests.support.builders import make_broker

pytestmark = pytest.mark.planted_fault

EACH_BROKER = "brokers.jobs.periodic.status.list_broker_ids"


@pytest.fixture
def declare(monkeypatch):
    def declare_task(function, interval_s=10, **options):
        monkeypatch.setitem(globals(), "work", function)
        return PeriodicTask(label="Work", run=f"{__name__}.work", interval_s=interval_s, **options)

    return declare_task


def list_failing(clock):
    rows = status.list_task_statuses(clock.now_ms)
    return [(row.name, row.broker_id) for row in rows if row.keeps_failing(clock.now_ms)]


def test_an_exception_costs_only_its_broker(db, clock, declare):
    bad, good = (make_broker(name).pk for name in ("bad", "good"))
    done = []
    task = declare(
        lambda broker_id: done.append(broker_id if broker_id == good else int("secret")), brokers=EACH_BROKER
    )
    run_task(task)
    assert list_failing(clock) == []
    clock.advance(61)
    run_task(task)
    assert done == [good, good]
    assert list_failing(clock) == [("Work", bad)]
    error = TaskStatus.objects.get(broker_id=bad).error
    assert error.startswith("ValueError in test_runner.py")
    assert "secret" not in error

    run_task(declare(done.append, brokers=EACH_BROKER))
    assert list_failing(clock) == []


def test_a_hang_costs_one_thread_and_finally_a_restart(clock, hang, declare):
    bad, good = (make_broker(name).pk for name in ("bad", "good"))
    done = []
    task = declare(lambda broker_id: hang() if broker_id == bad else done.append(broker_id), brokers=EACH_BROKER)
    for _ in range(3):
        hang.run(run_task, task)
        clock.advance(61)
        watchdog.check_running_tasks()
    assert hang.calls == 1
    assert done == [good, good]
    assert list_failing(clock) == [("Work", bad)]
    assert not watchdog.find_reason_to_restart()
    clock.advance(watchdog.RESTART_AFTER_S)
    assert watchdog.find_reason_to_restart() == "Background tasks are hung: Work."

    hang.release()
    assert done == [good, good], "The old run must not continue with its outdated data."
    assert not watchdog.find_reason_to_restart()


@pytest.mark.parametrize("key", [lambda pk: ("Part", pk), lambda pk: (f"Rule {pk}", 1)], ids=["brokers", "rules"])
def test_a_part_that_hangs_everywhere_leaves_threads_for_other_work(clock, hang, declare, key):
    done = []
    task = declare(lambda: done.append([run_part(*key(pk), hang, default="skipped") for pk in range(1, 51)]))
    for _ in range(4):
        hang.run(run_task, task)
        clock.advance(31)
    assert hang.calls == 3
    assert done == [["skipped"] * 50]


def test_many_slow_parts_are_not_a_hang(db, clock, declare):
    def work():
        for _ in range(10):
            run_part("Part", 0, partial(clock.advance, 15), default=None)
            watchdog.check_running_tasks()
        assert status.acquire_task_lease(status.Key("Work", 0)) is None

    run_task(declare(work))
    assert list(TaskStatus.objects.values_list("name", "failed_ms", "claim")) == [("Work", None, "")]


def test_a_dead_process_blocks_a_task_only_until_its_lease_expires(db, clock, declare):
    done = []
    task = declare(lambda: done.append(True))
    assert status.acquire_task_lease(status.Key("Work", 0))
    run_task(task)
    assert not done
    clock.advance(status.LEASE_MS / 1000)
    run_task(task)
    assert done


def test_an_hourly_task_is_due_until_it_succeeds(db, clock, declare):
    task = declare(lambda: 1 / 0, interval_s=3600)
    run_task(task)
    assert is_task_due(task, clock.now_ms)
    run_task(declare(list))
    due = [is_task_due(task, clock.now_ms + minutes * 60_000) for minutes in (0, 55, 60, -600)]
    assert due == [False, False, True, True]


def test_statuses_of_removed_brokers_are_deleted(db, declare):
    removed, kept = (make_broker(name) for name in ("removed", "kept"))
    run_task(declare(str, brokers=EACH_BROKER))
    removed.delete()
    status.delete_unused_state()
    assert set(TaskStatus.objects.values_list("broker_id", flat=True)) == {0, kept.pk}


def test_failures_a_day_apart_are_not_a_problem(db, clock, declare):
    for _ in range(2):
        clock.advance(86_400)
        run_task(declare(lambda: 1 / 0))
    assert list_failing(clock) == []


def test_a_failed_task_without_work_is_retried_until_it_succeeds(db, clock, declare):
    due = []
    for work in (lambda: 1 / 0, record_skip, list):
        task = declare(work, is_due="operator.not_")
        run_task(task)
        clock.advance(30)
        due.append(is_task_due(task, clock.now_ms))
    assert due == [True, True, False]
