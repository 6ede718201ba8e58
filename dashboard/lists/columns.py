"""A column of a list: one description for the page, the sort order, the API and CSV."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

import numpy as np
from numpy.typing import NDArray

from dashboard.cells import Cell
from dashboard.lists.query import ListQuery

Floats = NDArray[np.float64]
Indices = NDArray[np.intp]
# All rows of a list, and one of them.
R = TypeVar("R")
L = TypeVar("L")


@dataclass(frozen=True, slots=True)
class Tag:
    """A small tag beside a name or in a cell; `tip` says what it means."""

    text: str
    tip: str
    css: str = ""


@dataclass(frozen=True, slots=True)
class Plain:
    """A cell that is not live: a text, a link, or tags. `sub` is a second line. `production` adds that mark."""

    text: str = ""
    url: str = ""
    tags: tuple[Tag, ...] = ()
    sub: str = ""
    production: bool = False


@dataclass(frozen=True, kw_only=True)
class Column(Generic[R, L]):
    """One column of a list, with its place on the page, in the API and in CSV.

    `head` is its heading and `says` its help text. A column without a head is only in the API and CSV.
    `cell` draws a live metric and `plain` a fixed text. `field` is the end of the cell's key, if that is not `key`.
    `order` returns a number for each row, NaN for *unknown*. With `falls`, the first click sorts descending.
    The API and CSV have its `value`, of type `kind`, or its `measure` (brokers.measures.registry); `api` is its sort
    key there. `css` has the classes that hide it on narrow screens. With `under` it then stands under the row's name,
    even if it is not chosen. With `several` it is only shown in a list over several brokers.
    """

    key: str
    head: str = ""
    says: str = ""
    order: Callable[[R], Floats] | None = None
    falls: bool = False
    cell: Callable[[L], Cell] | None = None
    field: Callable[[L], str] | None = None
    plain: Callable[[L], Plain] | None = None
    value: Callable[[L], object] | None = None
    kind: Any = str
    measure: str = ""
    api: str = ""
    unit: str = ""
    css: str = ""
    under: bool = False
    usual: bool = True
    several: bool = False


@dataclass(frozen=True, slots=True)
class Head:
    """A column's head. `sort` is what a click asks for, empty if the column has no order."""

    column: Column[Any, Any]
    sort: str
    url: str
    direction: str


def heads(columns: Iterable[Column[Any, Any]], query: ListQuery, base: str) -> tuple[Head, ...]:
    """Return the heads of columns; `base` is the list's URL."""
    return tuple(_head(column, query, base) for column in columns)


def _head(column: Column[Any, Any], query: ListQuery, base: str) -> Head:
    if column.order is None:
        return Head(column, "", "", "")
    active = query.sort_key == column.key
    falls = not query.descending if active else column.falls
    sort = f"-{column.key}" if falls else column.key
    direction = ("descending" if query.descending else "ascending") if active else ""
    return Head(column, sort, f"{base}{query.query(sort=sort)}", direction)


def shown_columns(
    columns: Sequence[Column[R, L]], chosen: Sequence[str], *, several: bool
) -> tuple[tuple[Column[R, L], ...], tuple[str, ...]]:
    """Return the columns to show in their order, and the keys of those chosen, none where these are the default ones.

    The default ones leave as the screen narrows. One that someone chose stays, save on a phone: the table scrolls.
    """
    first, *others = [column for column in columns if column.head and (several or not column.several)]
    usual = [column for column in others if column.usual]
    picked = [column for column in others if column.key in chosen]
    # A form with the default boxes selected asks for the default list.
    if not picked or picked == usual:
        return (first, *usual), ()
    return (first, *map(_staying, picked)), tuple(column.key for column in picked)


def _staying(column: Column[R, L]) -> Column[R, L]:
    return replace(column, css=" ".join("m0" if word in {"p2", "p3", "p4"} else word for word in column.css.split()))
