"""The Celery task that creates notifications."""

from __future__ import annotations

import logging
import time

from celery import shared_task
from django.core.exceptions import ObjectDoesNotExist
from django.db import DatabaseError

from brokers import clock
from brokers.alerts.delivery import deliver
from dashboard.notifying.compose import create_due_notifications

logger = logging.getLogger(__name__)

# Suppressed alerts are rechecked on every run, so limit the task to this share of a core.
_SHARE = 0.05
_rests_until = 0.0


@shared_task(name="dashboard.notifying.tasks.notify", ignore_result=True)
def notify() -> int:
    """Create the notifications that are due and start delivering them."""
    global _rests_until  # noqa: PLW0603 - a process keeps its pace
    if clock.monotonic() < _rests_until:
        return 0
    began = time.thread_time()
    try:
        written = create_due_notifications()
    except DatabaseError as error:
        logger.warning("Could not create notifications: %s. Retrying automatically.", error)
        return 0
    except ObjectDoesNotExist:
        return 0  # A rule or broker was just deleted. The next run handles the rest.
    _rests_until = clock.monotonic() + (time.thread_time() - began) / _SHARE
    if written:
        deliver()
    return written
