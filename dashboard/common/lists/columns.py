"""List column definitions, shared by the page, sorting, the API and CSV export."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from dashboard.common.lists.query import ListQuery
from dashboard.core.cells import Cell

Indices = NDArray[np.intp]
# R is a list's full set of rows, and L is a single row.


class Tag(msgspec.Struct, frozen=True):
    """A small label shown beside a name or in a table cell. `tip` is its tooltip."""

    text: str
    tip: str
    css: str = ""


class StaticCell(msgspec.Struct, frozen=True):
    """A table cell with text, a link or tags, which is not updated live.

    - `sub`: a second line of text.
    - `production`: whether to show the badge that marks a production broker.
    """

    text: str = ""
    url: str = ""
    tags: tuple[Tag, ...] = ()
    sub: str = ""
    production: bool = False
    # Show an owner badge with this team name. Empty means no owner.
    team: str | None = None


@dataclass(frozen=True, kw_only=True)
class Column[R, L]:
    """The definition of a list column, shared by the HTML table, the API and CSV export.

    Fields for the HTML table:
    - `head` is the heading. A column without a heading appears only in the API and CSV.
    - `says` is the help text.
    - `cell` renders a cell that is updated live, and `plain` renders a static cell.
    - `cells` replaces `cell` in a column that is faster to render for all rows at once.
    - `field` returns the name of the cell in live updates, which defaults to `key`.
    - `css` holds CSS classes, such as those that hide the column on narrow screens.
    - `under` is true if narrow screens show the value below the row's name.
    - `several` is true if the column appears only in lists that cover several brokers.

    Fields for sorting:
    - `order` returns each row's sort value, or NaN if the value is unknown.
    - `falls` is true if the first click on the heading sorts in descending order.
    - `api` is the name that API clients use to sort by this column.

    Fields for the API and CSV:
    - `value` returns the value to export, and `kind` is the type of that value.
    - `measure` names a metric to export instead of calling `value`.
    """

    key: str
    head: str = ""
    says: str = ""
    order: Callable[[R], Floats] | None = None
    falls: bool = False
    cell: Callable[[L], Cell] | None = None
    cells: Callable[[Sequence[L]], list[Cell]] | None = None
    field: Callable[[L], str] | None = None
    plain: Callable[[L], StaticCell] | None = None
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
class ColumnHeader:
    """A column header. `sort` is the sort order that a click selects, or "" if the column isn't sortable."""

    column: Column[Any, Any]
    sort: str
    url: str
    direction: str


def build_headers(columns: Iterable[Column[Any, Any]], query: ListQuery, base: str) -> tuple[ColumnHeader, ...]:
    """Return the column headers with their sort links. `base` is the list's URL."""
    return tuple(_build_header(column, query, base) for column in columns)


def _build_header(column: Column[Any, Any], query: ListQuery, base: str) -> ColumnHeader:
    if column.order is None:
        return ColumnHeader(column, "", "", "")
    active = query.sort_key == column.key
    falls = not query.is_descending if active else column.falls
    sort = f"-{column.key}" if falls else column.key
    direction = ("descending" if query.is_descending else "ascending") if active else ""
    return ColumnHeader(column, sort, f"{base}{query.build_query_string(sort=sort)}", direction)


def get_visible_columns[R, L](
    columns: Sequence[Column[R, L]], chosen: Sequence[str], *, several: bool
) -> tuple[tuple[Column[R, L], ...], tuple[str, ...]]:
    """Return a tuple of (columns to show, keys of the columns that the user selected).

    If the user selected no columns, the defaults are shown. Default columns may be hidden on narrow screens, whereas
    columns that the user selected are hidden only on phones.
    """
    first, *others = [column for column in columns if column.head and (several or not column.several)]
    usual = [column for column in others if column.usual]
    picked = [column for column in others if column.key in chosen]
    # A form with the default boxes selected asks for the default list.
    if not picked or picked == usual:
        return (first, *usual), ()
    return (first, *map(_make_column_visible_on_mobile, picked)), tuple(column.key for column in picked)


def _make_column_visible_on_mobile[R, L](column: Column[R, L]) -> Column[R, L]:
    return replace(column, css=" ".join("m0" if word in {"p2", "p3", "p4"} else word for word in column.css.split()))
