"""Checks whether any broker is unresponsive or any notification is due.

This module runs inside Celery beat, so it keeps its imports to a minimum.
"""

from __future__ import annotations

from brokers.alerts.models import Notification
from brokers.core.due_queries import build_due_query
from brokers.polling.models import PollState

FAILING_BROKERS = build_due_query(PollState, "failures >= 2")
WAITING_NOTIFICATIONS = build_due_query(Notification, "next_try_ms <= %(now)s")


def list_unresponsive_broker_ids(_now_ms: int) -> list[int]:
    """Return the active brokers that have failed at least two polls in a row."""
    return list(PollState.objects.filter(broker__paused=False, failures__gte=2).values_list("broker_id", flat=True))


def has_due_notifications(at_ms: int) -> bool:
    """Return whether any notification is ready to send. Raises DatabaseError."""
    return Notification.objects.filter(next_try_ms__lte=at_ms, channel__enabled=True).exists()
