"""Jobs from their start to their end: run once, paused, resumed, cancelled, taken over."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

import pytest
from django.db import OperationalError, connections

from brokers import leases
from brokers.jobs import kinds, services
from brokers.jobs import worker as worker_module
from brokers.jobs.due_check import any_job_waits
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import Reason, RunningJob, Stop
from brokers.jobs.services import BusyError, EndedError
from brokers.jobs.signals import job_ended
from brokers.jobs.worker import LEASE_MS, MOST_INTERRUPTIONS, Worker
from tests.jobs.conftest import RunFunction
from tests.support.collected import wait_until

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


def works_until_stopped(run: RunningJob) -> None:
    """Count on from where the job was, until somebody stops it."""
    while True:
        run.save(counts={"steps": run.counts.get("steps", 0) + 1})
        run.check()
        time.sleep(0.005)


def test_it_runs_a_job_and_keeps_what_it_counted(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        running.save(counts={"sent": running.params["first"]}, progress={"offset": 7})
        running.save(counts={"held": 1})
        running.sentence = "3 letters were sent."

    runs(run)
    job = services.create("test", title="Replay", params={"first": 3}, by_whom="anna")
    assert any_job_waits(leases.now_ms())
    assert worker.look() == 1
    wait_for(job, JobState.DONE)
    assert (job.counts, job.progress, job.sentence) == ({"sent": 3, "held": 1}, {"offset": 7}, "3 letters were sent.")
    assert job.created_ms <= job.started_ms <= job.ended_ms
    assert worker.look() == 0
    assert not any_job_waits(leases.now_ms())


def test_two_workers_at_once_run_a_job_once(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    ran: list[int] = []
    runs(lambda running: ran.append(running.job.pk))
    jobs = [services.create("test", title=f"{number}") for number in range(8)]
    workers = [make_worker(jobs_at_once=8) for _ in range(2)]
    together = threading.Barrier(2)

    def look(worker: Worker) -> None:
        together.wait(10)
        worker.look()
        connections.close_all()

    threads = [threading.Thread(target=look, args=(worker,)) for worker in workers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
    for job in jobs:
        wait_for(job, JobState.DONE)
    assert sorted(ran) == [job.pk for job in jobs]


def test_it_takes_up_no_more_jobs_than_it_has_room_for(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    runs(works_until_stopped)
    jobs = [services.create("test", title=f"{number}") for number in range(3)]
    busy = make_worker(jobs_at_once=2)
    assert busy.look() == 2
    assert busy.look() == 0
    assert state(jobs[2]) == JobState.QUEUED
    # A busy worker is one all the same.
    assert services.worker_seen() is not None
    assert services.worker_seen() >= jobs[2].created_ms


def test_it_pauses_and_goes_on_from_there(runs: Runs, worker: Worker) -> None:
    runs(works_until_stopped)
    job = services.create("test", title="Replay")
    worker.look()
    wait_for(job, JobState.RUNNING)
    services.pause(job.pk)
    steps = wait_for(job, JobState.PAUSED).counts["steps"]
    assert steps >= 1
    assert worker.look() == 0
    assert services.resume(job.pk).state == JobState.QUEUED
    assert worker.look() == 1
    wait_until(lambda: Job.objects.get().counts["steps"] > steps, 20, "it counts on")


def test_it_pauses_resumes_and_cancels_a_job_that_does_not_run(worker: Worker) -> None:
    job = services.create("test", title="Replay")
    assert services.pause(job.pk).state == JobState.PAUSED
    assert services.resume(job.pk).state == JobState.QUEUED
    assert services.cancel(job.pk).state == JobState.CANCELLED
    job.refresh_from_db()
    assert job.ended_ms is not None
    for act in (services.pause, services.resume, services.cancel):
        with pytest.raises(EndedError, match=r"has already ended \(cancelled\)\."):
            act(job.pk)


def test_it_cancels_a_running_job_between_two_steps(runs: Runs, worker: Worker) -> None:
    asked = threading.Event()

    def run(running: RunningJob) -> None:
        assert asked.wait(20)
        works_until_stopped(running)

    runs(run)
    job = services.create("test", title="Replay")
    worker.look()
    services.cancel(job.pk)
    # Who asked for its end can't get a pause instead.
    services.pause(job.pk)
    asked.set()
    assert wait_for(job, JobState.CANCELLED).sentence == "The job was canceled."


def test_it_waits_for_a_yes_and_then_goes_on(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        running.save(counts={"sent": running.counts.get("sent", 0) + 3})
        running.need_yes("3 letters were sent. Send the other 97?")

    runs(run)
    job = services.create("test", title="Replay")
    worker.look()
    assert wait_for(job, JobState.WAITING).sentence == "3 letters were sent. Send the other 97?"
    assert worker.look() == 0
    services.resume(job.pk)
    worker.look()
    assert wait_for(job, JobState.DONE).counts == {"sent": 6}


def test_it_gives_jobs_back_when_it_is_asked_to_end(runs: Runs, make_worker: Callable[..., Worker]) -> None:
    runs(works_until_stopped)
    job = services.create("test", title="Replay")
    first, second = make_worker(), make_worker()
    first.look()
    wait_for(job, JobState.RUNNING)
    first.ask_to_end()
    assert first.join(20)
    assert state(job) == JobState.QUEUED
    assert first.look() == 0
    assert second.look() == 1
    assert state(job) == JobState.RUNNING


def test_another_worker_goes_on_where_one_died(runs: Runs, worker: Worker) -> None:
    ran: list[object] = []
    runs(lambda running: ran.append(running.progress["offset"]))
    job = services.create("test", title="Replay")
    Job.objects.update(
        state=JobState.RUNNING, claim="dead", claimed_until_ms=leases.now_ms() + LEASE_MS, progress={"offset": 7}
    )
    assert not any_job_waits(leases.now_ms())
    assert worker.look() == 0
    Job.objects.update(claimed_until_ms=leases.now_ms() - 1)
    assert any_job_waits(leases.now_ms())
    assert worker.look() == 1
    wait_for(job, JobState.DONE)
    assert ran == [7]


def test_a_job_stops_where_another_worker_took_it(runs: Runs, worker: Worker) -> None:
    stopped: list[Reason] = []

    def run(running: RunningJob) -> None:
        running.check()
        Job.objects.update(claim="other")
        try:
            with running.transaction():
                raise AssertionError("it has the job no more")
        except Stop as stop:
            stopped.append(stop.reason)
        time.sleep(0.02)
        running.check()

    runs(run)
    job = services.create("test", title="Replay")
    worker.look()
    assert worker.join(20)
    assert stopped == [Reason.LOST]
    job.refresh_from_db()
    assert (job.state, job.claim) == (JobState.RUNNING, "other")


def test_it_ends_a_job_that_kills_its_workers(runs: Runs, worker: Worker) -> None:
    ran: list[int] = []
    runs(lambda running: ran.append(1))
    job = services.create("test", title="Replay")
    Job.objects.update(state=JobState.RUNNING, claim="dead", claimed_until_ms=1, interruptions=MOST_INTERRUPTIONS)
    worker.look()
    assert "was interrupted 6 times in a row" in wait_for(job, JobState.FAILED).sentence
    assert ran == []


def test_a_step_that_takes_longer_than_its_kind_allows_loses_the_job(
    runs: Runs, worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_module, "LEASE_MS", 400)
    stuck = threading.Event()
    kinds.register("test", lambda running: stuck.wait(20) and None, longest_step_s=1)
    job = services.create("test", title="Stuck")
    worker.look()
    # A second over: it is not only renewed late by a busy machine.
    wait_until(lambda: Job.objects.get().claimed_until_ms < leases.now_ms() - 1000, 20, "its lease runs out")
    job.refresh_from_db()
    assert job.claimed_until_ms - job.started_ms > 900
    stuck.set()


class BlockedError(Exception):
    """An error with a sentence for people."""

    sentence = "The exchange orders is gone."


@pytest.mark.parametrize(
    ("error", "sentence"),
    [
        (BlockedError("detail"), "The exchange orders is gone."),
        (ValueError("secret"), "The job failed with ValueError. See the worker's log for details."),
    ],
)
def test_it_says_why_a_job_failed(
    error: Exception, sentence: str, runs: Runs, worker: Worker, caplog: pytest.LogCaptureFixture
) -> None:
    def run(running: RunningJob) -> None:
        running.save(counts={"sent": 5})
        raise error

    runs(run)
    job = services.create("test", title="Replay")
    worker.look()
    wait_for(job, JobState.FAILED)
    assert (job.sentence, job.counts) == (sentence, {"sent": 5})
    assert "Traceback" in caplog.text


def test_it_goes_on_after_the_database_was_away(runs: Runs, worker: Worker) -> None:
    def run(running: RunningJob) -> None:
        if running.job.interruptions == 0:
            raise OperationalError("server closed the connection unexpectedly")

    runs(run)
    job = services.create("test", title="Replay")
    worker.look()
    assert worker.join(20)
    assert state(job) == JobState.RUNNING
    Job.objects.update(claimed_until_ms=1)
    worker.look()
    wait_for(job, JobState.DONE)


def test_one_live_job_works_on_a_source(worker: Worker) -> None:
    first = services.create("test", title="Replay of orders.dlq", source="1//orders.dlq", by_whom="anna")
    services.create("test", title="Replay of mail.dlq", source="1//mail.dlq")
    with pytest.raises(BusyError, match=r"Job \d+, started by anna, is using the same source"):
        services.create("test", title="Replay of orders.dlq", source="1//orders.dlq")
    services.pause(first.pk)
    with pytest.raises(BusyError) as refused:
        services.create("test", title="Replay of orders.dlq", source="1//orders.dlq")
    assert refused.value.job == first
    services.cancel(first.pk)
    services.create("test", title="Replay of orders.dlq", source="1//orders.dlq")
    for _ in range(2):
        services.create("test", title="Without a source")


def test_it_leaves_kinds_that_it_does_not_know_to_others(runs: Runs, worker: Worker) -> None:
    runs(lambda running: None)
    services.create("newer", title="Of a newer version")
    assert worker.look() == 0
    assert Job.objects.get().state == JobState.QUEUED


def test_whoever_listens_hears_of_its_end_in_the_same_transaction(runs: Runs, worker: Worker) -> None:
    heard: list[tuple[str, str]] = []

    def listen(job: Job, **_: object) -> None:
        heard.append((job.state, state(job)))

    runs(lambda running: None)
    job_ended.connect(listen)
    try:
        job = services.create("test", title="Replay")
        worker.look()
        wait_for(job, JobState.DONE)
        services.cancel(services.create("test", title="Replay").pk)
    finally:
        job_ended.disconnect(listen)
    assert heard == [(JobState.DONE, JobState.RUNNING), (JobState.CANCELLED, JobState.QUEUED)]
