"""Celery tasks that start background jobs and delete old ones.

A task does not run a job itself. It finds waiting jobs in the database, starts a thread for each and returns. This way,
a long job never blocks the Celery queue.
"""

from typing import Any

from celery.signals import worker_shutdown, worker_shutting_down
from django.db.models import Q

from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.jobs.kinds import list_needed_job_ids
from brokers.jobs.models import LIVE, Job
from brokers.jobs.uploads import delete_abandoned_uploads
from brokers.jobs.worker import Worker

worker = Worker()


def start_waiting_jobs() -> int:
    return worker.start_waiting_jobs()


def tidy() -> int:
    """Delete old finished jobs and their records, and return the number of jobs deleted.

    Replay jobs that contain messages with an unknown outcome are kept, so that a user can review those messages. So are
    the jobs that their kind still needs.
    """
    delete_abandoned_uploads()
    ended = Job.objects.exclude(state__in=LIVE).filter(ended_ms__lt=clock.now_ms() - KEEPS_MS)
    settled = Q(counts__in_doubt__isnull=True) | Q(counts__in_doubt=0)
    return delete_in_batches(ended.filter(settled).exclude(pk__in=list_needed_job_ids()), at_once=20)


@worker_shutting_down.connect
def _stop_jobs_on_shutdown(**_: Any) -> None:
    worker.request_shutdown()


@worker_shutdown.connect
def _wait_for_jobs(**_: Any) -> None:
    worker.join()
