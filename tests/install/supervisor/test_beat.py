"""Beat sends its dispatch tasks only if a broker may be due or a job may be waiting."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest
from celery import beat
from django.db import connection

from brokers.core.clock import now_ms
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.polling import claims
from brokers.polling.models import PollState
from brokers.registry import services
from dashboard.beat import Scheduler
from dashboard.celery import app

DISPATCH, TRACK = "brokers.collect.tasks.dispatch", "dashboard.problems.tasks.track"
LOOK = "brokers.jobs.tasks.look"


class RecordingScheduler(Scheduler):
    """A beat scheduler that records tasks instead of sending them."""

    def apply_async(self, entry: beat.ScheduleEntry, producer: Any = None, advance: bool = True, **_: Any) -> None:
        heard.append(entry.task)


heard: list[str] = []


@pytest.fixture
def scheduler() -> RecordingScheduler:
    """A scheduler with the full schedule that has sent nothing yet."""
    heard.clear()
    made = RecordingScheduler(app=app, lazy=True)
    made.setup_schedule()
    made.merge_inplace(app.conf.beat_schedule)
    return made


def sent(scheduler: RecordingScheduler) -> list[str]:
    heard.clear()
    for entry in scheduler.schedule.values():
        if entry.task in {DISPATCH, TRACK, LOOK}:
            scheduler.apply_entry(entry)
    return sorted(heard)


def test_polling_is_scheduled_only_if_a_broker_is_due(transactional_db: None, scheduler: RecordingScheduler) -> None:
    assert sent(scheduler) == [TRACK]
    services.add_broker(services.BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))
    assert sent(scheduler) == [DISPATCH, TRACK]
    claims.list_broker_ids_due_for_poll(now_ms())
    later = now_ms() + 4_000
    PollState.objects.update(next_due_ms=later, definitions_due_ms=later)
    assert sent(scheduler) == [TRACK]


def test_worker_task_is_scheduled_only_if_a_job_needs_one(
    transactional_db: None, scheduler: RecordingScheduler
) -> None:
    job = jobs.create_job("test", title="Replay")
    assert sent(scheduler) == [LOOK, TRACK]
    jobs.pause_job(job.pk)
    assert sent(scheduler) == [TRACK]
    # The job's worker has stopped renewing its lease.
    Job.objects.update(state=JobState.RUNNING, claimed_until_ms=now_ms() - 1)
    assert sent(scheduler) == [LOOK, TRACK]


def test_polling_is_scheduled_despite_a_database_error(transactional_db: None, scheduler: RecordingScheduler) -> None:
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE collect_pollstate RENAME TO elsewhere")
        try:
            assert sent(scheduler) == [DISPATCH, TRACK]
        finally:
            cursor.execute("ALTER TABLE elsewhere RENAME TO collect_pollstate")
    assert sent(scheduler) == [TRACK]


def test_scheduler_sleeps_between_tasks(scheduler: RecordingScheduler, monkeypatch: pytest.MonkeyPatch) -> None:
    now = app.now()
    end, ticks = now + timedelta(seconds=10.25), 0
    monkeypatch.setattr(app, "now", lambda: now)
    monkeypatch.setattr(RecordingScheduler, "producer", None)
    scheduler.merge_inplace({name: {"task": name, "schedule": 0.5} for name in "abc"})
    while now < end:
        now += timedelta(seconds=max(scheduler.tick(), 0) + 0.0001)
        ticks += 1
    assert sorted(heard) == sorted("abc" * 20)
    assert ticks <= 3 * len(heard)


def test_scheduler_continues_after_the_clock_is_set_back(scheduler, monkeypatch):
    now = app.now()
    monkeypatch.setattr(app, "now", lambda: now)
    monkeypatch.setattr(RecordingScheduler, "producer", None)
    scheduler.merge_inplace({"a": {"task": "a", "schedule": 1}})
    for seconds in (0, -3600, 2):
        now += timedelta(seconds=seconds)
        scheduler.tick()
    assert heard == ["a"]


def test_cleanups_start_at_different_times(scheduler):
    waits = [round(entry.is_due()[1]) for entry in scheduler.schedule.values() if entry.schedule.seconds >= 300]
    assert len(set(waits)) == len(waits) > 5
