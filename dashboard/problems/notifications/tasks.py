"""The Celery task that creates notifications."""

from __future__ import annotations

import logging
import time

from celery import shared_task
from django.core.exceptions import ObjectDoesNotExist
from django.db import DatabaseError

from brokers import clock
from brokers.alerts.delivery import deliver
from dashboard.problems.notifications.compose import create_due_notifications
from dashboard.problems.queries.open_problems import OpenProblems

logger = logging.getLogger(__name__)

# Every run loads all open problems, so limit the task to this share of a core.
_SHARE, _LONGEST_REST_S = 0.05, 30
_rests_until = 0.0


@shared_task(name="dashboard.notifying.tasks.notify", ignore_result=True)
def notify() -> int:
    """Create the notifications that are due and start delivering them."""
    global _rests_until  # noqa: PLW0603 - a process keeps its pace
    if clock.monotonic() < _rests_until:
        return 0
    began = time.thread_time()
    written = create_and_deliver_notifications()
    _rests_until = clock.monotonic() + min(_LONGEST_REST_S, (time.thread_time() - began) / _SHARE)
    return written


def create_and_deliver_notifications(problems: OpenProblems | None = None) -> int:
    """Return the number of notifications created. Pass `problems` if all open problems were just loaded."""
    try:
        written = create_due_notifications(problems=problems)
    except DatabaseError as error:
        logger.warning("Could not create notifications: %s. Retrying automatically.", error)
        return 0
    except ObjectDoesNotExist:
        return 0  # A rule or broker was just deleted. The next run handles the rest.
    if written:
        deliver()
    return written
