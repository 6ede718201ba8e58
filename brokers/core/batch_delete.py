"""Deletes rows in small batches, so that the database's write lock is never held for long."""

from typing import Any

from django.db.models import QuerySet

from brokers.core.clock import DAY_MS

# By default, event records are kept as long as metrics.
KEEPS_MS = 400 * DAY_MS


def delete_in_batches(rows: QuerySet[Any], at_once: int = 1_000) -> int:
    """Delete the rows in batches of `at_once` and return the number deleted."""
    count = 0
    # Ordering by ID would make the database read the whole table to find that nothing has expired.
    while ids := list(rows.order_by().values_list("pk", flat=True)[:at_once]):
        rows.model.objects.filter(pk__in=ids).delete()
        count += len(ids)
    return count
