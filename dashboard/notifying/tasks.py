"""Celery's side of composing."""

from __future__ import annotations

import logging
import time

from celery import shared_task
from django.core.exceptions import ObjectDoesNotExist
from django.db import DatabaseError

from brokers.alerts.delivery import deliver
from dashboard.notifying.compose import compose

logger = logging.getLogger(__name__)

# Many alerts that are held back are looked at again and again: that may take this share of a core.
_SHARE = 0.05
_rests_until = 0.0


@shared_task(name="dashboard.notifying.tasks.notify", ignore_result=True)
def notify() -> int:
    """Write the notifications that are to be sent, and begin to deliver them."""
    global _rests_until  # noqa: PLW0603 - a process keeps its pace
    if time.monotonic() < _rests_until:
        return 0
    began = time.thread_time()
    try:
        written = compose()
    except DatabaseError as error:
        logger.warning("Could not create notifications: %s. Retrying automatically.", error)
        return 0
    except ObjectDoesNotExist:
        return 0  # a rule or a broker was deleted meanwhile: the next look finds the others
    _rests_until = time.monotonic() + (time.thread_time() - began) / _SHARE
    if written:
        deliver()
    return written
