"""Which marks in time a chart shows where there are too many: the newest, or those around its window."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from django.db.models import Model, QuerySet

Row = TypeVar("Row")
Mark = TypeVar("Mark", bound=Model)


def nearest(
    rows: QuerySet[Mark, Row],
    field: str,
    end_ms: int | None,
    most: int,
    take: Callable[[QuerySet[Mark, Row], int], list[Row]] = lambda rows, most: list(rows[:most]),
) -> list[Row]:
    """Return at most so many rows, newest first by `field` (Unix ms).

    `end_ms` is the end of a window that lies in the past: at most half of the rows are of later moments, the next ones.
    `take` returns the first rows of a query.
    """
    if end_ms is None:
        return take(rows.order_by(f"-{field}", "-pk"), most)
    after: dict[str, Any] = {f"{field}__gt": end_ms}
    later = take(rows.filter(**after).order_by(field, "pk"), most // 2)
    earlier = take(rows.exclude(**after).order_by(f"-{field}", "-pk"), most - len(later))
    return [*reversed(later), *earlier]
