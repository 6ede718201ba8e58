"""Tests that a job survives SIGKILL and SIGTERM of real Celery worker processes."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from django.db import connection

from brokers.jobs import services
from brokers.jobs.models import Job, JobState
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.faults, pytest.mark.timeout(240), pytest.mark.django_db(transaction=True)]
ROOT = Path(__file__).resolve().parents[3]
WORKER = ("worker", "--queues", "jobs", "--pool", "threads", "--concurrency", "1", "--without-gossip")
BEAT = ("beat", "--scheduler", "dashboard.beat:Scheduler", "--pidfile", "")


@pytest.fixture
def workers(transactional_db: None, tmp_path: Path) -> Iterator[dict[int, subprocess.Popen[bytes]]]:
    """Two workers on the test's database, by their process ids, and a beat."""
    environment = {
        **os.environ,
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(tmp_path),
        "WARREN_DATABASE_URL": f"sqlite:///{connection.settings_dict['NAME']}",
        "C_FORCE_ROOT": "1",
        "CELERY_SKIP_CHECKS": "1",
    }
    with (tmp_path / "log").open("wb") as log:
        started = [
            subprocess.Popen(
                [sys.executable, "-m", "celery", "--quiet", "--app", "tests.brokers.jobs.served", *arguments],
                cwd=ROOT,
                env=environment,
                stdout=log,
                stderr=log,
            )
            for arguments in (BEAT, WORKER, WORKER)
        ]
        yield {process.pid: process for process in started[1:]}
        for process in started:
            process.kill()
            process.wait(scale_timeout(20))


def test_job_continues_in_another_worker_process(workers: dict[int, subprocess.Popen[bytes]], tmp_path: Path) -> None:
    def log() -> str:
        return (tmp_path / "log").read_text()[-4000:]

    def steps_after(steps: int) -> int:
        """Wait until the job has run more than `steps` steps, and return its step count."""
        return (
            wait_until(lambda: max(0, Job.objects.get().counts.get("steps", 0) - steps), 90, "it goes on", log) + steps
        )

    with act(get_command_line_actor(), "replay.start", needs=Role.OPERATOR) as done:
        job = services.create_job("count", title="Replay")
        done.hand_over_to_background_job(job)
    steps = steps_after(0)
    [killed] = Job.objects.get().progress["pids"]
    os.kill(killed, signal.SIGKILL)
    workers[killed].wait(scale_timeout(20))
    steps = max(steps, Job.objects.get().counts["steps"])
    steps = steps_after(steps)
    services.cancel_job(job.pk)
    wait_until(lambda: Job.objects.get().state == JobState.CANCELLED, 60, "it is cancelled", log)
    job = Job.objects.get()
    assert {*job.progress["pids"]} == {*workers}
    assert job.counts["steps"] >= steps
    assert AuditEntry.objects.get().detail == "The job was canceled."

    Job.objects.all().delete()
    services.create_job("count", title="Replay")
    steps_after(0)
    [left] = {*workers} - {killed}
    os.kill(left, signal.SIGTERM)
    # A clean shutdown requeues the job. After a crash, it would still be marked as running.
    wait_until(lambda: Job.objects.get().state == JobState.QUEUED, 60, "it is given back", log)
    job = Job.objects.get()
    assert (job.claim, job.claimed_until_ms) == ("", 0)
