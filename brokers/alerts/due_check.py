"""Brokers that don't answer, and notifications that are due. Beat asks for both, so little is imported here."""

from __future__ import annotations

from django.db.models import QuerySet

from brokers.alerts.models import Notification
from brokers.collect.models import PollState


def silent() -> QuerySet[PollState]:
    """Return the brokers that are asked and don't answer."""
    return PollState.objects.filter(broker__paused=False, failures__gte=2)


def any_silent(_now: int) -> bool:
    """Tell whether any broker is silent. Raises DatabaseError."""
    return silent().exists()


def any_due(at_ms: int) -> bool:
    """Tell whether a notification waits to be sent. Raises DatabaseError."""
    return Notification.objects.filter(next_try_ms__lte=at_ms, channel__enabled=True).exists()
