"""Beat sends its dispatch tasks only if a broker may be due or a job may be waiting."""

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
from brokers.registry.settings import BrokerInput
from dashboard.beat import Scheduler, list_first_delays
from dashboard.celery import app

DISPATCH, TRACK = "brokers.polling.tasks.dispatch", "brokers.tasks.track"
LOOK = "brokers.jobs.tasks.start_waiting_jobs"


class RecordingScheduler(Scheduler):
    """A beat scheduler that records tasks instead of sending them."""

    def apply_async(self, entry: beat.ScheduleEntry, producer: Any = None, advance: bool = True, **_: Any) -> None:
        heard.append(entry.task)


heard: list[str] = []


@pytest.fixture
def scheduler(clock, monkeypatch) -> RecordingScheduler:
    """A scheduler with the full schedule that has sent nothing yet."""
    monkeypatch.setattr(RecordingScheduler, "producer", None)
    heard.clear()
    clock.freeze()
    made = RecordingScheduler(app=app)
    made.clock = clock
    return made


def sent(scheduler: RecordingScheduler) -> list[str]:
    """Let every task's interval pass, but keep the wall clock."""
    heard.clear()
    at_ms = scheduler.clock.now_ms
    scheduler.clock.advance(30)
    scheduler.clock.freeze(at_ms)
    scheduler.tick()
    return sorted({DISPATCH, TRACK, LOOK}.intersection(heard))


def test_polling_is_scheduled_only_if_a_broker_is_due(transactional_db: None, scheduler: RecordingScheduler) -> None:
    assert sent(scheduler) == [TRACK]
    services.add_broker(BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))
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
            assert sent(scheduler) == [LOOK, DISPATCH, TRACK]
        finally:
            cursor.execute("ALTER TABLE elsewhere RENAME TO collect_pollstate")
    assert sent(scheduler) == [TRACK]


def test_idle_step_costs_one_query(transactional_db, scheduler, clock, django_assert_num_queries):
    # The first check of each task also looks for an earlier failure.
    clock.advance(5)
    scheduler.tick()
    for _ in range(6):
        clock.advance(0.5)
        with django_assert_num_queries(1):
            assert scheduler.tick() <= 0.5
    assert heard == []


def test_tasks_keep_their_interval_after_the_clock_is_set_back(transactional_db, scheduler, clock):
    for step in range(125):
        clock.advance(0.5)
        if step == 40:
            clock.freeze(clock.now_ms - 3_600_000)
        scheduler.tick()
    assert heard.count(TRACK) == 4


def test_cleanups_start_at_different_times():
    delays = [delay_s for delay_s in list_first_delays().values() if delay_s > 100]
    assert len(set(delays)) == len(delays) > 5
