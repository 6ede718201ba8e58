"""The periodic task that starts automatic scans."""

from __future__ import annotations

import logging

from celery import shared_task
from django.db import OperationalError

from brokers.auto_scans import scheduler

logger = logging.getLogger(__name__)


@shared_task(name="brokers.auto_scans.tasks.start_due_scans", ignore_result=True)
def start_due_scans() -> None:
    try:
        scheduler.start_due_scans()
    except OperationalError as error:
        logger.warning("Automatic scans are postponed: %s", error)
