"""The hourly Celery task that deletes expired access data."""

from typing import Final

from django.db.models import Q

from brokers.access.models import AccessChange, AccessSeen, Plan
from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.clock import DAY_MS

# An unapplied plan becomes stale long before this.
KEEPS_UNAPPLIED_MS: Final = 30 * DAY_MS
# The maximum per broker, at about 400 bytes each. Some brokers get new users all day.
MOST_CHANGES: Final = 100_000
# Kept small because each plan has many steps.
_PLANS_AT_ONCE: Final = 20


def tidy() -> int:
    """Delete old changes and plans, and return the number deleted."""
    now = clock.now_ms()
    old = Q(made_ms__lt=now - KEEPS_MS) | Q(made_ms__lt=now - KEEPS_UNAPPLIED_MS, applied_ms=None)
    # The plan of a trial ages only once it is applied.
    old &= Q(trial=None) | Q(applied_ms__lt=now - KEEPS_MS)
    count = delete_in_batches(Plan.objects.filter(old, claimed_until_ms__lte=now), _PLANS_AT_ONCE)
    for broker_id in AccessSeen.objects.values_list("broker_id", flat=True):
        count += _prune_history(broker_id, now - KEEPS_MS)
    return count


def _prune_history(broker_id: int, since_ms: int) -> int:
    """Delete a broker's access history from before `since_ms`, and cap it at `MOST_CHANGES` entries."""
    rows = AccessChange.objects.filter(broker_id=broker_id)
    moments = rows.order_by("-at_ms").values_list("at_ms", flat=True)
    if beyond := list(moments[MOST_CHANGES : MOST_CHANGES + 1]):
        # Changes detected together share a timestamp and are kept together.
        since_ms = max(since_ms, min(beyond[0] + 1, moments[0]))
    count = delete_in_batches(rows.filter(at_ms__lt=since_ms))
    # The history page shows when the history starts.
    AccessSeen.objects.filter(broker_id=broker_id, first_ms__lt=since_ms).update(first_ms=since_ms)
    return count
