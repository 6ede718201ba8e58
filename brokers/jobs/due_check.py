"""Checks whether any job is waiting for a worker. The check runs twice a second, so it uses raw SQL."""

from __future__ import annotations

from django.db import connection

from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import LEASE_MS

_ANY = (
    f"SELECT 1 FROM {Job._meta.db_table} "  # noqa: S608, SLF001 # names of ours
    f"WHERE state IN ('{JobState.QUEUED.value}', '{JobState.RUNNING.value}') "
    "AND (claimed_until_ms <= %s OR claimed_until_ms > %s) LIMIT 1"
)
_ANY_FOLLOW_UP = (
    f"SELECT 1 FROM {Job._meta.db_table} "  # noqa: S608, SLF001 # names of ours
    f"WHERE follow_up_ms <= %s AND state NOT IN ('{JobState.QUEUED.value}', '{JobState.RUNNING.value}') LIMIT 1"
)


def has_waiting_jobs(now_ms: int) -> bool:
    """Return whether any job is queued or was abandoned by a dead worker.

    Raises DatabaseError if the query fails.
    """
    with connection.cursor() as cursor:
        cursor.execute(_ANY, [now_ms, now_ms + 2 * LEASE_MS])
        return cursor.fetchone() is not None


def has_due_follow_ups(now_ms: int) -> bool:
    """Return whether it is time to check the results of a stopped job. Raises DatabaseError."""
    with connection.cursor() as cursor:
        cursor.execute(_ANY_FOLLOW_UP, [now_ms])
        return cursor.fetchone() is not None
