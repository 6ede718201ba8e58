"""Celery's side of jobs. A message only says that a job waits; its row says everything else.

A look returns at once, since jobs run in threads of their own. So messages never pile up behind a job that takes hours.
"""

from __future__ import annotations

import logging
from typing import Any

from celery import shared_task
from celery.signals import worker_shutdown, worker_shutting_down
from django.db import DatabaseError
from django.db.models import Q

from brokers.batch_delete import KEEPS_MS, delete
from brokers.jobs.models import LIVE, Job
from brokers.jobs.worker import Worker
from brokers.leases import now_ms

logger = logging.getLogger(__name__)
worker = Worker()


@shared_task(name="brokers.jobs.tasks.look", ignore_result=True)
def look() -> int:
    """Take up the jobs that wait."""
    try:
        return worker.look()
    except DatabaseError as error:
        logger.warning("Could not claim a job: %s. Retrying.", error)
        return 0


@shared_task(name="brokers.jobs.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Delete jobs that ended long ago, with all that they wrote down; return how many.

    Of a replay with letters in doubt somebody may still decide.
    """
    ended = Job.objects.exclude(state__in=LIVE).filter(ended_ms__lt=now_ms() - KEEPS_MS)
    settled = Q(counts__in_doubt__isnull=True) | Q(counts__in_doubt=0)
    return delete(ended.filter(settled), at_once=20)


@worker_shutting_down.connect
def _ask_to_end(**_: Any) -> None:
    worker.ask_to_end()


@worker_shutdown.connect
def _wait_for_jobs(**_: Any) -> None:
    worker.join()
