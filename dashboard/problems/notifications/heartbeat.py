"""Pings a dead man's switch URL, such as a Healthchecks check, once a minute."""

from __future__ import annotations

import logging

from django.conf import settings
from django.db import DatabaseError

from brokers import clock
from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.outgoing import post, summarize_response_or_raise
from brokers.collect.models import PollState

logger = logging.getLogger(__name__)

# The longest poll interval is five minutes.
LATE_MS = 600_000
_CLOCKS_DIFFER_MS = 60_000


def beat() -> bool:
    """Ping WARREN_HEARTBEAT_URL if Warren is polling its brokers. Return whether the ping succeeded."""
    url = settings.WARREN_HEARTBEAT_URL
    try:
        if not url or not has_polled_recently(clock.now_ms()):
            return False
        summarize_response_or_raise(url, post(url, b"", {}, is_from_settings=True))
    except DatabaseError as error:
        logger.warning("Skipped the heartbeat because the database is unavailable: %s", error)
        return False
    except DeliveryError as error:
        logger.warning("Could not send the heartbeat: %s", error.detail)
        return False
    return True


def has_polled_recently(now: int) -> bool:
    """Return whether Warren recently tried to poll a broker, or has no brokers to poll."""
    watched = PollState.objects.filter(broker__paused=False)
    # While polling waits for the clock to catch up, rules see no metrics. Allow for some clock skew.
    if watched.filter(last_ok_ms__gt=now + _CLOCKS_DIFFER_MS).exists():
        return False
    return watched.filter(last_tick_ms__gte=now - LATE_MS).exists() or not watched.exists()
