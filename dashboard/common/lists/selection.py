"""Sorting and pagination helpers for lists."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from dashboard.common.lists.columns import Indices
from dashboard.common.lists.query import ListQuery


@dataclass(frozen=True, slots=True)
class Selection:
    """The result of filtering and sorting a list.

    - `ordered`: the indices of the matching rows, in display order.
    - `counts`: the number of rows that match each quick filter.
    - `name_error`: an error message if the name filter was ignored because its regex is invalid.
    - `errors`: a message for each filter whose invalid value keeps all rows from matching.
    """

    ordered: Indices
    counts: Mapping[str, int] = field(default_factory=dict)
    name_error: str = ""
    errors: Mapping[str, str] = field(default_factory=dict)
    # By name pattern, the matching rows that a page shows only as a count. Exports and the API list them.
    collapsed: Mapping[str, Indices] = field(default_factory=dict)

    @property
    def shown(self) -> Indices:
        return self.ordered[~np.isin(self.ordered, [row for rows in self.collapsed.values() for row in rows])]


def compute_sort_order(primary: Floats, ties: Sequence[NDArray[Any]], *, descending: bool) -> Indices:
    """Return the indices that would sort the array `primary`.

    NaN always sorts last, even in descending order, whereas infinity sorts like any other number. The arrays in `ties`
    are tiebreakers. As in `numpy.lexsort`, the last one is compared first.
    """
    primary = -primary if descending else primary
    return np.lexsort((*map(_narrow_codes, ties), primary))


def _narrow_codes(key: NDArray[Any]) -> NDArray[Any]:
    """Convert small integers to 16 bits, which NumPy sorts in linear time."""
    return key.astype(np.int16) if key.dtype.kind == "i" and np.abs(key).max(initial=0) < 2**15 else key


def compute_ranks(values: Sequence[Any]) -> Floats:
    """Return each value's rank in sort order. Equal values have the same rank."""
    return np.unique(values, return_inverse=True)[1].astype(np.float64)


def compute_page_number_and_count(total: int, query: ListQuery) -> tuple[int, int]:
    """Return the current page number (from 1) and the page count. An empty list has one page."""
    pages = max(1, -(-total // query.page_size))
    return min(query.page, pages), pages
