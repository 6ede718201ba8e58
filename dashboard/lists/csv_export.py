"""A list as CSV: every row that matches, with what the API tells of it."""

from __future__ import annotations

import math
from collections.abc import Iterator

from dashboard.accounts.rights import Rights
from dashboard.charts.table import csv_line, iso, safe, written
from dashboard.lists.listing import L, Listing, Q, R
from dashboard.queries.figures.facts import facts_of

# Rows that are made at once.
_AT_ONCE = 500


def csv_lines(
    listing: Listing[Q, R, L], rights: Rights, query: Q, now_ms: int, broker_id: int | None = None
) -> Iterator[str] | None:
    """Return the lines of the file, None if the user does not see the broker or it is not there.

    *Unknown* is an empty field. What a spreadsheet would take for a formula begins with an apostrophe.
    """
    all_facts = facts_of(rights, now_ms, None if broker_id is None else [broker_id])
    if broker_id is not None and not all_facts:
        return None
    rows = listing.rows(rights, all_facts)
    ordered = listing.select(rows, query).ordered
    columns = [column for column in listing.columns if column.measure or column.value]

    def made() -> Iterator[str]:
        yield "\ufeff" + csv_line(["at", "broker", *(column.measure or column.key for column in columns)])
        for start in range(0, len(ordered), _AT_ONCE):
            for line in listing.lines(rows, ordered[start : start + _AT_ONCE]):
                values = (column.value(line) if column.value else line.api_figure(column.measure) for column in columns)
                yield csv_line([iso(line.at_ms) if line.at_ms else "", safe(line.broker), *map(_field, values)])

    return made()


def _field(value: object) -> str:
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int | float):
        return written(float(value))
    if isinstance(value, list | tuple):
        return safe("; ".join(map(str, value)))
    return safe(str(value))
