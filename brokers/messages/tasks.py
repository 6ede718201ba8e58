"""Periodic tasks that watch replays, delete expired scans and clean up after crashed peeks."""

from __future__ import annotations

import logging

from celery import shared_task
from django.db import OperationalError

from brokers.messages import queue_lock
from brokers.messages.replay.watch import follow_up
from brokers.messages.scans import job as scans
from brokers.messages.scans.archive import update_archive_scans

logger = logging.getLogger(__name__)


@shared_task(name="brokers.messages.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Delete the temporary policies and queues that crashed peeks left behind.

    Return the number that have not been cleaned up yet.
    """
    try:
        return queue_lock.release_abandoned_locks()
    except OperationalError as error:
        logger.warning("Cleanup after peeks is postponed: %s", error)
        return 0


@shared_task(name="brokers.messages.tasks.tidy_scans", ignore_result=True)
def tidy_scans() -> None:
    """Delete expired scans, and keep the scans of archived messages current."""
    try:
        scans.delete_old_scans()
        update_archive_scans()
    except OperationalError as error:
        logger.warning("Cleanup of scans is postponed: %s", error)


@shared_task(name="brokers.messages.tasks.watch_replays", ignore_result=True)
def watch_replays() -> None:
    """Check what happened to the messages of recent replays."""
    follow_up.start_due_checks()
