"""The differences of a comparison as the definitions page lists them, and which of them a form selects."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from brokers.rabbitmq.definitions.comparison import Comparison, Difference, Status

FIELD_PREFIX: Final = "select-"
# Each row is a form field, and Django accepts 1,000 of them.
_MAX_ROWS: Final = 600


@dataclass(frozen=True, slots=True)
class Row:
    """One checkbox: a single difference, or with `is_rest` all the remaining ones of its kind."""

    differences: Sequence[Difference]
    is_rest: bool = False

    @property
    def first(self) -> Difference:
        """The row's difference, or the first of them."""
        return self.differences[0]

    @property
    def field(self) -> str:
        """The checkbox's name. It changes if any of the differences changes."""
        keys = "".join(difference.key for difference in self.differences)
        return FIELD_PREFIX + hashlib.sha256(keys.encode()).hexdigest()[:24]


def rows_by_status(comparison: Comparison) -> dict[Status, list[Row]]:
    """Return the rows of the page. Long groups are cut to the same length, and the rest of each becomes one row."""
    groups = [
        list(group)
        for status in Status
        for _, group in groupby(comparison.with_status(status), key=lambda difference: difference.section)
    ]
    limit = _rows_per_group(sorted(map(len, groups)))
    rows: dict[Status, list[Row]] = {status: [] for status in Status}
    for group in groups:
        rows[group[0].status] += _rows(group, limit)
    return rows


def select_differences(comparison: Comparison, fields: Collection[str]) -> list[Difference] | None:
    """Return the differences that a form selects, in import order. None: a selected row has changed since."""
    wanted = {name for name in fields if name.startswith(FIELD_PREFIX)}
    rows = [row for rows in rows_by_status(comparison).values() for row in rows if row.is_rest]
    rows += [Row([difference]) for difference in comparison.differences]
    selected = {field: row for row in rows if row.first.can_apply and (field := row.field) in wanted}
    if selected.keys() != wanted:
        return None
    chosen = {id(difference) for row in selected.values() for difference in row.differences}
    return [difference for difference in comparison.differences if id(difference) in chosen]


def _rows_per_group(sizes: Sequence[int]) -> int:
    """Return the largest length of a group that keeps the total within the limit. `sizes` are ascending."""
    budget = _MAX_ROWS
    for index, size in enumerate(sizes):
        share = budget // (len(sizes) - index)
        if size > share:
            return share
        budget -= size
    return _MAX_ROWS


def _rows(group: Sequence[Difference], limit: int) -> Iterator[Row]:
    shown = len(group) if len(group) <= limit + 1 else limit
    yield from (Row([difference]) for difference in group[:shown])
    if group[shown:]:
        yield Row(group[shown:], is_rest=True)
