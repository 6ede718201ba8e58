"""Warren's Celery application with an extra job kind for tests."""

import os
import time

import django

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")
django.setup()

from brokers.jobs import kinds, worker  # noqa: E402 - settings come first
from brokers.jobs.running_job import RunningJob  # noqa: E402 - as above
from dashboard.celery import app  # noqa: E402 - as above

__all__ = ["app"]


def count(running: RunningJob) -> None:
    """Record the worker's process ID and count steps until the job is stopped."""
    running.save_progress(progress={"pids": [*running.progress.get("pids", []), os.getpid()]})
    while True:
        running.raise_if_stop_requested()
        time.sleep(0.01)
        running.save_progress(counts={"steps": running.counts.get("steps", 0) + 1})


worker.LEASE_MS = 5000
kinds.register_job_kind("count", count)
