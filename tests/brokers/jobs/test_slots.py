"""Tests for which waiting jobs a worker starts."""

from brokers.jobs import kinds, services, slots
from brokers.jobs.models import Job, JobState
from tests.brokers.jobs.test_lifecycle import count_until_stopped, wait_for
from tests.support.waiting import wait_until


def test_job_does_not_wait_for_background_work_or_another_kind(runs, make_worker):
    runs(count_until_stopped)
    kinds.register_job_kind("other", count_until_stopped)
    worker = make_worker(jobs_at_once=1)
    for _ in range(3):
        services.create_job("test", title="Background", params={"automatic": 1})
        services.create_job("other", title="Other")
    assert worker.start_waiting_jobs() == 3
    job = services.create_job("test", title="User")
    assert worker.start_waiting_jobs() == 1
    wait_for(job, JobState.RUNNING)


def test_paced_jobs_free_their_slots_up_to_a_limit(runs, make_worker, monkeypatch):
    def run(running):
        running.paced.set()
        count_until_stopped(running)

    runs(run)
    monkeypatch.setattr(slots, "PACED_JOBS_AT_ONCE", 2)
    worker = make_worker(jobs_at_once=1)
    for _ in range(3):
        services.create_job("test", title="Paced")
        assert worker.start_waiting_jobs() == 1
        wait_until(lambda: all(job.counts for job in Job.objects.all()), 20, "the job is paced")
    services.create_job("test", title="Too many")
    assert worker.start_waiting_jobs() == 0
