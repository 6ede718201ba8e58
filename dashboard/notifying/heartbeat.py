"""A sign of life: a call each minute to an address that raises an alarm when none comes, as Healthchecks does."""

from __future__ import annotations

import logging

from celery import shared_task
from django.conf import settings
from django.db import DatabaseError

from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.outgoing import check, post
from brokers.collect.models import PollState
from brokers.leases import now_ms

logger = logging.getLogger(__name__)

# The slowest brokers are asked every five minutes.
LATE_MS = 600_000
_CLOCKS_DIFFER_MS = 60_000


@shared_task(name="dashboard.notifying.heartbeat.beat", ignore_result=True)
def beat() -> bool:
    """Call WARREN_HEARTBEAT_URL if Warren polls its brokers; return whether the call was answered."""
    url = settings.WARREN_HEARTBEAT_URL
    try:
        if not url or not polls(now_ms()):
            return False
        check(url, post(url, b"", {}))
    except DatabaseError as error:
        logger.warning("Skipped the heartbeat because the database is unavailable: %s", error)
        return False
    except DeliveryError as error:
        logger.warning("Could not send the heartbeat: %s", error.sentence)
        return False
    return True


def polls(now: int) -> bool:
    """Tell whether a broker was asked lately, answered or not; a Warren without brokers has nothing to ask."""
    watched = PollState.objects.filter(broker__paused=False)
    # While polling waits for the clock, no rule sees any figure. Clocks of two machines may differ a little.
    if watched.filter(last_ok_ms__gt=now + _CLOCKS_DIFFER_MS).exists():
        return False
    return watched.filter(last_tick_ms__gte=now - LATE_MS).exists() or not watched.exists()
