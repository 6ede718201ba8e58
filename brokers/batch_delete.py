"""Deleting many rows, some at a time: none holds the database's write lock for long."""

from __future__ import annotations

from typing import Any

from django.db.models import QuerySet

DAY_MS = 86_400_000
# What happened is kept as long as figures are by default.
KEEPS_MS = 400 * DAY_MS


def delete(rows: QuerySet[Any], at_once: int = 1_000) -> int:
    """Delete rows by their ids, and return how many."""
    count = 0
    while ids := list(rows.order_by("pk").values_list("pk", flat=True)[:at_once]):
        rows.model.objects.filter(pk__in=ids).delete()
        count += len(ids)
    return count
