"""Finds the brokers whose event listener must be started.

The scheduler imports this module, so avoid heavy imports.
"""

from typing import Final

from django.db.models import Q, QuerySet

from brokers.access.usage.models import UsageState
from brokers.core import leases
from brokers.core.due_queries import build_due_query

LEASE_MS: Final = 45_000
RETRY_MS: Final = 30_000
ENABLED_LISTENERS: Final = build_due_query(UsageState, "listening")


def find_listeners_to_start(now_ms: int) -> QuerySet[UsageState]:
    """Return the enabled listeners that aren't running, and whose retry time has come.

    A retry time that is implausibly far ahead counts too, because the system clock must have been set back.
    """
    retry = Q(retry_ms__lte=now_ms) | Q(retry_ms__gt=now_ms + 2 * RETRY_MS)
    return UsageState.objects.filter(
        leases.build_available_lease_filter(now_ms, LEASE_MS), retry, listening=True, broker__paused=False
    )


def has_listeners_to_start(now_ms: int) -> bool:
    return find_listeners_to_start(now_ms).exists()
