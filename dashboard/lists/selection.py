"""Which rows of a list match, in their order. Pure; worked out over all rows at once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from dashboard.lists.columns import Floats, Indices
from dashboard.lists.query import ListQuery


@dataclass(frozen=True, slots=True)
class Selection:
    """What a query found: `ordered` is the rows that match, in order.

    `counts` is how many rows each quick filter has, by its key. `name_error` is the sentence on an expression that
    can't be used: the list is then not filtered by name.
    """

    ordered: Indices
    counts: Mapping[str, int] = field(default_factory=dict)
    name_error: str = ""


def in_order(primary: Floats, ties: Sequence[NDArray[Any]], *, descending: bool) -> Indices:
    """Return the places of values in their order. What is unknown (NaN) stands last both ways.

    Equal ones follow by `ties`, the last of them first. Infinity is known: what never empties stands first.
    """
    primary = -primary if descending else primary
    return np.lexsort((*ties, primary, np.isnan(primary)))


def ranks_of(values: Sequence[Any]) -> Floats:
    """Return a number for each value that orders as the values do."""
    return np.unique(values, return_inverse=True)[1].astype(np.float64)


def page_of(total: int, query: ListQuery) -> tuple[int, int]:
    """Return the page that is shown, from 1, and how many there are; a list of none has one, empty page."""
    pages = max(1, -(-total // query.page_size))
    return min(query.page, pages), pages
