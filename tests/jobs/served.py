"""Warren's Celery application with a kind of job of the tests' own."""

from __future__ import annotations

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
    """Note the worker's process, and count until somebody stops it."""
    running.save(progress={"pids": [*running.progress.get("pids", []), os.getpid()]})
    while True:
        running.check()
        time.sleep(0.01)
        running.save(counts={"steps": running.counts.get("steps", 0) + 1})


worker.LEASE_MS = 5000
kinds.register("count", count)
