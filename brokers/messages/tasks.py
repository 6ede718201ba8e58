"""Celery's side of messages: once a minute, what dead processes left on brokers is removed."""

from __future__ import annotations

import logging

from celery import shared_task
from django.db import OperationalError

from brokers.messages import queue_lock

logger = logging.getLogger(__name__)


@shared_task(name="brokers.messages.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Remove policies and safety queues of looks whose processes died; return how many could not be removed yet."""
    try:
        return queue_lock.end_abandoned()
    except OperationalError as error:
        logger.warning("Cleanup after peeks is postponed: %s", error)
        return 0
