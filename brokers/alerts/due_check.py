"""Checks whether any broker is unresponsive.

This module runs inside Celery beat, so it keeps its imports to a minimum.
"""

from brokers.core.due_queries import build_due_query
from brokers.polling.models import PollState

FAILING_BROKERS = build_due_query(PollState, "failures >= 2")


def list_unresponsive_broker_ids(_now_ms: int) -> list[int]:
    """Return the active brokers that have failed at least two polls in a row."""
    return list(PollState.objects.filter(broker__paused=False, failures__gte=2).values_list("broker_id", flat=True))
