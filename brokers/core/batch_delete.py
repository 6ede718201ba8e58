"""Deletes rows in small batches, so that the database's write lock is never held for long."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from django.db import connection
from django.db.migrations.recorder import MigrationRecorder
from django.db.models import QuerySet

from brokers.core import clock
from brokers.core.clock import DAY_MS

# By default, event records are kept as long as metrics.
KEEPS_MS = 400 * DAY_MS


def has_upgrade_grace_ended() -> bool:
    """Return whether broker events and silences may expire.

    Releases up to 1.1 kept them indefinitely, so their 400 days count from the upgrade at the earliest.
    """
    upgrade = MigrationRecorder(connection).migration_qs.filter(app="collect", name="0008_history_indexes")
    return upgrade.filter(applied__lte=clock.now() - timedelta(milliseconds=KEEPS_MS)).exists()


def delete_in_batches(rows: QuerySet[Any], at_once: int = 1_000) -> int:
    """Delete the rows in batches of `at_once` and return the number deleted."""
    count = 0
    # Ordering by ID would make the database read the whole table to find that nothing has expired.
    while ids := list(rows.order_by().values_list("pk", flat=True)[:at_once]):
        rows.model.objects.filter(pk__in=ids).delete()
        count += len(ids)
    return count
