"""Finds the jobs that are waiting for a worker."""

from brokers.core.due_queries import build_due_query
from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import LEASE_MS

_LIVE = f"('{JobState.QUEUED.value}', '{JobState.RUNNING.value}')"
# Jobs that are queued, or that a dead worker abandoned.
WAITING_JOBS = build_due_query(
    Job, f"state IN {_LIVE} AND (claimed_until_ms <= %(now)s OR claimed_until_ms > %(now)s + {2 * LEASE_MS})"
)
# Stopped jobs whose results should be checked now.
DUE_FOLLOW_UPS = build_due_query(Job, f"follow_up_ms <= %(now)s AND state NOT IN {_LIVE}")
