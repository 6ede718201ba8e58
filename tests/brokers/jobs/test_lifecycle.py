"""Tests for running, pausing, resuming, canceling and taking over jobs."""

import threading
import time
from collections.abc import Callable

import pytest
from django.db import OperationalError, connections

from brokers.core.clock import now_ms
from brokers.core.due_queries import has_rows
from brokers.jobs import kinds, services
from brokers.jobs import worker as worker_module
from brokers.jobs.due_check import WAITING_JOBS
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import Reason, RunningJob, StopJob
from brokers.jobs.services import BusyError, JobEndedError
from brokers.jobs.signals import job_ended
from brokers.jobs.worker import LEASE_MS, MOST_INTERRUPTIONS, Worker
from tests.brokers.jobs.conftest import RunFunction
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.django_db(transaction=True)
Runs = Callable[[RunFunction], None]


def state(job: Job) -> str:
    """Return a job's state as it is now."""
    return str(Job.objects.values_list("state", flat=True).get(pk=job.pk))


def wait_for(job: Job, *states: JobState) -> Job:
    """Return the job once it is in one of the states."""
    wait_until(lambda: state(job) in states, 20, f"the job is {' or '.join(states)}", lambda: state(job))
    job.refresh_from_db()
    return job


def count_until_stopped(run: RunningJob) -> None:
    while True:
        run.save_progress(counts={"steps": run.counts.get("steps", 0) + 1})
        run.raise_if_stop_requested()
        time.sleep(0.005)


def test_worker_runs_job_and_saves_its_counts(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        running.save_progress(counts={"sent": running.params["first"]}, progress={"offset": 7})
        running.save_progress(counts={"held": 1})
        running.detail = "3 messages were sent."

    runs(run)
    job = services.create_job("test", title="Replay", params={"first": 3}, by_whom="anna")
    assert has_rows(WAITING_JOBS, now_ms())
    assert worker.start_waiting_jobs() == 1
    wait_for(job, JobState.DONE)
    assert (job.counts, job.progress, job.detail) == ({"sent": 3, "held": 1}, {"offset": 7}, "3 messages were sent.")
    assert job.created_ms <= job.started_ms <= job.ended_ms
    assert worker.start_waiting_jobs() == 0
    assert not has_rows(WAITING_JOBS, now_ms())


def test_concurrent_workers_run_each_job_once(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    ran: list[int] = []
    runs(lambda running: ran.append(running.job.pk))
    jobs = [services.create_job("test", title=f"{number}") for number in range(8)]
    workers = [make_worker(jobs_at_once=8) for _ in range(2)]
    together = threading.Barrier(2)

    def look(worker: Worker) -> None:
        together.wait(scale_timeout(10))
        worker.start_waiting_jobs()
        connections.close_all()

    threads = [threading.Thread(target=look, args=(worker,)) for worker in workers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(scale_timeout(20))
    for job in jobs:
        wait_for(job, JobState.DONE)
    assert sorted(ran) == [job.pk for job in jobs]


def test_worker_respects_its_concurrency_limit(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    runs(count_until_stopped)
    jobs = [services.create_job("test", title=f"{number}") for number in range(3)]
    busy = make_worker(jobs_at_once=2)
    assert busy.start_waiting_jobs() == 2
    assert busy.start_waiting_jobs() == 0
    assert state(jobs[2]) == JobState.QUEUED
    # A busy worker still counts as alive.
    assert services.get_worker_last_seen() is not None
    assert services.get_worker_last_seen() >= jobs[2].created_ms


def test_paused_job_resumes_where_it_stopped(runs: Runs, worker: Worker) -> None:
    runs(count_until_stopped)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    wait_for(job, JobState.RUNNING)
    services.pause_job(job.pk)
    steps = wait_for(job, JobState.PAUSED).counts["steps"]
    assert steps >= 1
    assert worker.start_waiting_jobs() == 0
    assert services.resume_job(job.pk).state == JobState.QUEUED
    assert worker.start_waiting_jobs() == 1
    wait_until(lambda: Job.objects.get().counts["steps"] > steps, 20, "it counts on")


def test_queued_job_can_be_paused_resumed_and_canceled(worker: Worker) -> None:
    job = services.create_job("test", title="Replay")
    assert services.pause_job(job.pk).state == JobState.PAUSED
    assert services.resume_job(job.pk).state == JobState.QUEUED
    assert services.cancel_job(job.pk).state == JobState.CANCELLED
    job.refresh_from_db()
    assert job.ended_ms is not None
    for act in (services.pause_job, services.resume_job, services.cancel_job):
        with pytest.raises(JobEndedError, match=r"has already ended \(cancelled\)\."):
            act(job.pk)


def test_running_job_is_canceled_between_steps(runs: Runs, worker: Worker) -> None:
    asked = threading.Event()

    def run(running: RunningJob) -> None:
        assert asked.wait(scale_timeout(20))
        count_until_stopped(running)

    runs(run)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    services.cancel_job(job.pk)
    # A pause request doesn't override a cancel request.
    services.pause_job(job.pk)
    asked.set()
    assert wait_for(job, JobState.CANCELLED).detail == "The job was canceled."


def test_job_waits_for_confirmation_and_then_continues(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        running.save_progress(counts={"sent": running.counts.get("sent", 0) + 3})
        running.require_confirmation("3 messages were sent. Send the other 97?")

    runs(run)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    assert wait_for(job, JobState.WAITING).detail == "3 messages were sent. Send the other 97?"
    assert worker.start_waiting_jobs() == 0
    services.resume_job(job.pk)
    worker.start_waiting_jobs()
    assert wait_for(job, JobState.DONE).counts == {"sent": 6}


def test_worker_requeues_its_jobs_on_shutdown(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    runs(count_until_stopped)
    job = services.create_job("test", title="Replay")
    first, second = make_worker(), make_worker()
    first.start_waiting_jobs()
    wait_for(job, JobState.RUNNING)
    first.request_shutdown()
    assert first.join(scale_timeout(20))
    assert state(job) == JobState.QUEUED
    assert first.start_waiting_jobs() == 0
    assert second.start_waiting_jobs() == 1
    assert state(job) == JobState.RUNNING


def test_worker_takes_over_job_from_dead_worker(runs: Runs, worker: Worker) -> None:
    ran: list[object] = []
    runs(lambda running: ran.append(running.progress["offset"]))
    job = services.create_job("test", title="Replay")
    Job.objects.update(
        state=JobState.RUNNING,
        claim="dead",
        claimed_until_ms=now_ms() + LEASE_MS,
        progress={"offset": 7},
    )
    assert not has_rows(WAITING_JOBS, now_ms())
    assert worker.start_waiting_jobs() == 0
    Job.objects.update(claimed_until_ms=now_ms() - 1)
    assert has_rows(WAITING_JOBS, now_ms())
    assert worker.start_waiting_jobs() == 1
    wait_for(job, JobState.DONE)
    assert ran == [7]


def test_job_stops_when_another_worker_claims_it(runs: Runs, worker: Worker) -> None:
    stopped: list[Reason] = []

    def run(running: RunningJob) -> None:
        running.raise_if_stop_requested()
        Job.objects.update(claim="other")
        try:
            with running.transaction():
                raise AssertionError("it has the job no more")
        except StopJob as stop:
            stopped.append(stop.reason)
        time.sleep(0.02)
        running.raise_if_stop_requested()

    runs(run)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    assert worker.join(scale_timeout(20))
    assert stopped == [Reason.LOST]
    job.refresh_from_db()
    assert (job.state, job.claim) == (JobState.RUNNING, "other")


def test_job_fails_after_too_many_interruptions(runs: Runs, worker: Worker) -> None:
    ran: list[int] = []
    runs(lambda running: ran.append(1))
    job = services.create_job("test", title="Replay")
    Job.objects.update(state=JobState.RUNNING, claim="dead", claimed_until_ms=1, interruptions=MOST_INTERRUPTIONS)
    worker.start_waiting_jobs()
    assert "was interrupted 6 times in a row" in wait_for(job, JobState.FAILED).detail
    assert ran == []


def test_lease_expires_when_a_step_takes_too_long(runs: Runs, worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_module, "LEASE_MS", 400)
    stuck = threading.Event()
    kinds.register_job_kind("test", lambda running: stuck.wait(scale_timeout(20)) and None, longest_step_s=1)
    job = services.create_job("test", title="Stuck")
    worker.start_waiting_jobs()
    # Wait an extra second to rule out a late renewal on a busy machine.
    wait_until(lambda: Job.objects.get().claimed_until_ms < now_ms() - 1000, 20, "its lease runs out")
    job.refresh_from_db()
    assert job.claimed_until_ms - job.started_ms > 900
    stuck.set()


class BlockedError(Exception):
    """An error with a user-facing message."""

    detail = "The exchange orders is gone."


@pytest.mark.parametrize(
    ("error", "detail"),
    [
        (BlockedError("detail"), "The exchange orders is gone."),
        (ValueError("secret"), "The job failed with ValueError. See the worker's log for details."),
    ],
)
def test_failed_job_records_an_error_message(
    error: Exception, detail: str, runs: Runs, worker: Worker, caplog: pytest.LogCaptureFixture
) -> None:
    def run(running: RunningJob) -> None:
        running.save_progress(counts={"sent": 5})
        raise error

    runs(run)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    wait_for(job, JobState.FAILED)
    assert (job.detail, job.counts) == (detail, {"sent": 5})
    assert "Traceback" in caplog.text


def test_job_resumes_after_a_database_outage(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        if running.job.interruptions == 0:
            raise OperationalError("server closed the connection unexpectedly")

    runs(run)
    job = services.create_job("test", title="Replay")
    worker.start_waiting_jobs()
    assert worker.join(scale_timeout(20))
    assert state(job) == JobState.RUNNING
    Job.objects.update(claimed_until_ms=1)
    worker.start_waiting_jobs()
    wait_for(job, JobState.DONE)


def test_active_jobs_cannot_share_a_source_queue(worker: Worker) -> None:
    first = services.create_job("test", title="Replay of orders.dlq", source="1//orders.dlq", by_whom="anna")
    services.create_job("test", title="Replay of mail.dlq", source="1//mail.dlq")
    with pytest.raises(BusyError, match=r"Job \d+, started by anna, is using the same source"):
        services.create_job("test", title="Replay of orders.dlq", source="1//orders.dlq")
    services.pause_job(first.pk)
    with pytest.raises(BusyError) as refused:
        services.create_job("test", title="Replay of orders.dlq", source="1//orders.dlq")
    assert refused.value.job == first
    services.cancel_job(first.pk)
    services.create_job("test", title="Replay of orders.dlq", source="1//orders.dlq")
    for _ in range(2):
        services.create_job("test", title="Without a source")


def test_worker_ignores_unknown_job_kinds(runs: Runs, worker: Worker) -> None:
    runs(lambda running: None)
    services.create_job("newer", title="Of a newer version")
    assert worker.start_waiting_jobs() == 0
    assert Job.objects.get().state == JobState.QUEUED


def test_completion_signal_is_sent_before_the_job_is_saved(runs: Runs, worker: Worker) -> None:
    heard: list[tuple[str, str]] = []

    def listen(job: Job, **_: object) -> None:
        heard.append((job.state, state(job)))

    runs(lambda running: None)
    job_ended.connect(listen)
    try:
        job = services.create_job("test", title="Replay")
        worker.start_waiting_jobs()
        wait_for(job, JobState.DONE)
        services.cancel_job(services.create_job("test", title="Replay").pk)
    finally:
        job_ended.disconnect(listen)
    assert heard == [(JobState.DONE, JobState.RUNNING), (JobState.CANCELLED, JobState.QUEUED)]


def test_interrupted_pause_keeps_its_reason(runs: Runs) -> None:
    def pause_on_a_full_disk(run: RunningJob) -> None:
        run.raise_if_stop_requested()
        with pytest.raises(StopJob):
            run.pause("No space.")
        raise OperationalError

    runs(pause_on_a_full_disk)
    job = services.create_job("test", title="Test")
    with pytest.raises(OperationalError):
        worker_module.run_job_now(job.pk)
    Job.objects.update(claimed_until_ms=0)
    worker_module.run_job_now(job.pk)
    assert wait_for(job, JobState.PAUSED).detail == "No space."
