"""Builds the checkboxes for choosing which definitions to import, and parses the submitted selection."""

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
class DifferenceRow:
    """A checkbox for one difference or, with `is_rest`, for all the hidden differences of a truncated list."""

    differences: Sequence[Difference]
    is_rest: bool = False

    @property
    def first_difference(self) -> Difference:
        return self.differences[0]

    @property
    def checkbox_name(self) -> str:
        """The name contains a hash of the differences, so that a submission from an outdated form can be detected."""
        keys = "".join(difference.key for difference in self.differences)
        return FIELD_PREFIX + hashlib.sha256(keys.encode()).hexdigest()[:24]


def group_rows_by_status(comparison: Comparison) -> dict[Status, list[DifferenceRow]]:
    """Return a checkbox row for each difference. If there are too many, the rest of a section shares one row."""
    groups = [
        list(group)
        for status in Status
        for _, group in groupby(comparison.filter_by_status(status), key=lambda difference: difference.section)
    ]
    limit = _compute_max_rows_per_group(sorted(map(len, groups)))
    rows: dict[Status, list[DifferenceRow]] = {status: [] for status in Status}
    for group in groups:
        rows[group[0].status] += _iter_rows_for_group(group, limit)
    return rows


def get_selected_differences(comparison: Comparison, fields: Collection[str]) -> list[Difference] | None:
    """Return the selected differences in import order, or None if one has changed since the form was rendered."""
    wanted = {name for name in fields if name.startswith(FIELD_PREFIX)}
    rows = [row for rows in group_rows_by_status(comparison).values() for row in rows if row.is_rest]
    rows += [DifferenceRow([difference]) for difference in comparison.differences]
    selected = {field: row for row in rows if row.first_difference.can_apply and (field := row.checkbox_name) in wanted}
    if selected.keys() != wanted:
        return None
    chosen = {id(difference) for row in selected.values() for difference in row.differences}
    return [difference for difference in comparison.differences if id(difference) in chosen]


def _compute_max_rows_per_group(sizes: Sequence[int]) -> int:
    """Return the most rows per group that fit the page's limit. `sizes` holds the group sizes in ascending order."""
    budget = _MAX_ROWS
    for index, size in enumerate(sizes):
        share = budget // (len(sizes) - index)
        if size > share:
            return share
        budget -= size
    return _MAX_ROWS


def _iter_rows_for_group(group: Sequence[Difference], limit: int) -> Iterator[DifferenceRow]:
    shown = len(group) if len(group) <= limit + 1 else limit
    yield from (DifferenceRow([difference]) for difference in group[:shown])
    if group[shown:]:
        yield DifferenceRow(group[shown:], is_rest=True)
