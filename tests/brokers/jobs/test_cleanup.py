"""Tests for deleting old jobs, except those with messages in doubt."""

import pytest

from brokers.core.clock import DAY_MS, now_ms
from brokers.jobs import tasks
from brokers.jobs.models import Job, JobState

pytestmark = pytest.mark.django_db


def test_old_finished_jobs_are_deleted():
    now = now_ms()

    def job(title, days, state=JobState.DONE, **counts):
        ended_ms = None if state is JobState.RUNNING else now - days * DAY_MS
        Job.objects.create(
            kind="replay", title=title, state=state, counts=counts, created_ms=now - days * DAY_MS, ended_ms=ended_ms
        )

    job("old", 401, sent=3, in_doubt=0)
    job("old too", 401, JobState.CANCELLED)
    job("lately", 399, sent=3)
    job("in doubt", 500, in_doubt=2)
    job("still runs", 500, JobState.RUNNING)
    assert tasks.tidy() == 2
    assert set(Job.objects.values_list("title", flat=True)) == {"lately", "in doubt", "still runs"}
