"""Celery's side of access: once an hour, what is too old is deleted."""

from __future__ import annotations

from typing import Final

from celery import shared_task
from django.db.models import Q
from django.utils import timezone

from brokers.access.accepted_risks import AcceptedRisk
from brokers.access.models import AccessChange, AccessSeen, Plan
from brokers.batch_delete import DAY_MS, KEEPS_MS, delete
from brokers.leases import now_ms

# A plan that nobody applied is stale long before.
KEEPS_UNAPPLIED_MS: Final = 30 * DAY_MS
# Changes of one broker, about 400 bytes each: some brokers get new users all day.
MOST_CHANGES: Final = 100_000
# Each has many steps.
_PLANS_AT_ONCE: Final = 20


@shared_task(name="brokers.access.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Delete old changes, old plans and risks that are no longer accepted; return how many."""
    now = now_ms()
    old = Q(made_ms__lt=now - KEEPS_MS) | Q(made_ms__lt=now - KEEPS_UNAPPLIED_MS, applied_ms=None)
    count = delete(Plan.objects.filter(old, claimed_until_ms__lte=now), _PLANS_AT_ONCE)
    count += delete(AcceptedRisk.objects.filter(until__lte=timezone.now()))
    for broker_id in AccessSeen.objects.values_list("broker_id", flat=True):
        count += _shorten(broker_id, now - KEEPS_MS)
    return count


def _shorten(broker_id: int, since_ms: int) -> int:
    """Delete the changes of a broker before a moment, and the oldest of more than `MOST_CHANGES`."""
    rows = AccessChange.objects.filter(broker_id=broker_id)
    moments = rows.order_by("-at_ms").values_list("at_ms", flat=True)
    if beyond := list(moments[MOST_CHANGES : MOST_CHANGES + 1]):
        # What one reading found has one moment, and stays together.
        since_ms = max(since_ms, min(beyond[0] + 1, moments[0]))
    count = delete(rows.filter(at_ms__lt=since_ms))
    # The page says since when it knows of changes.
    AccessSeen.objects.filter(broker_id=broker_id, first_ms__lt=since_ms).update(first_ms=since_ms)
    return count
