"""What a list is: its columns, its filters, and where its rows come from."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, Protocol, TypeVar

from django.urls import reverse

from brokers.rabbitmq.operations.operation import Operation
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.formats import visible
from dashboard.lists.columns import Column, Floats, Indices, Plain, Tag
from dashboard.lists.query import ListQuery, read, unread
from dashboard.lists.selection import Selection
from dashboard.queries.figures.facts import BrokerFacts

# A longer name is cut off on most screens, and shown in full in its tip.
LONG_NAME = 36


class Line(Protocol):
    """A row of a list, as its columns read it."""

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""

    @property
    def broker_id(self) -> int: ...

    @property
    def broker(self) -> str: ...

    @property
    def at_ms(self) -> int | None:
        """The moment of its metrics, in Unix milliseconds."""

    def api_figure(self, measure: str) -> float:
        """Return a metric of it for programs, NaN for *unknown*."""

    def why(self, measure: str) -> str:
        """Say why a metric is unknown."""


@dataclass(frozen=True, slots=True)
class BrokerLine:
    """The part of a `Line` that names its broker."""

    facts: BrokerFacts

    @property
    def broker_id(self) -> int:
        return self.facts.id

    @property
    def broker(self) -> str:
        return self.facts.name


class Countable(Protocol):
    """All rows of a list."""

    def __len__(self) -> int: ...


@dataclass(frozen=True, slots=True)
class RowCell:
    """A cell of a drawn row: a live one by its key, or a plain one."""

    css: str
    key: str = ""
    plain: Plain | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A row as the table draws it. `edge` is the tone of its left edge; `broker` is empty in a list of one broker's.

    `under` is the key of the cell that stands under its name on narrow screens, `note` a text that always does.
    `list_page` adds `broker_mark`, for the tag `broker_label`, and `has_action`: the user may run the `row_operation`.
    """

    key: str
    name: str
    url: str
    vhost: str
    broker: str
    edge: str = ""
    stale: bool = False
    under: str = ""
    note: str = ""
    tags: tuple[Tag, ...] = ()
    cells: tuple[RowCell, ...] = ()
    broker_mark: BrokerFacts | None = None
    has_action: bool = False

    @property
    def word(self) -> str:
        """Its name as a link's text: one of which nothing can be seen is spelled in code points."""
        return visible(self.name)

    @property
    def long(self) -> bool:
        """Its name may be cut off, or is not what the link says."""
        return len(self.name) > LONG_NAME or self.word != self.name

    @property
    def lasting(self) -> object:
        """What is drawn of it that no live cell changes."""
        return self.edge


Q = TypeVar("Q", bound=ListQuery)
R = TypeVar("R", bound=Countable)
L = TypeVar("L", bound=Line)


class Listing(ABC, Generic[Q, R, L]):
    """A list over one broker or all. Page, API, CSV and live rows are made of it; `registry.py` names all lists."""

    # Its name in routes and subscriptions, and the end of its URL.
    name: ClassVar[str]
    path: ClassVar[str]
    # What it lists: one, and several.
    thing: ClassVar[str]
    things: ClassVar[str]
    # What the API says of it, how it is ordered there, and the names there of an item and of the orders.
    says: ClassVar[str]
    api_sort: ClassVar[str] = "name"
    api_names: ClassVar[tuple[str, str]]
    api_tag: ClassVar[str] = ""
    # The OpenAPI operation ID, if `list_NAME` is taken.
    api_operation: ClassVar[str] = ""
    # The types of what an answer has beside its items; `api_beside` returns it.
    api_fields: ClassVar[Mapping[str, Any]] = {}
    # The last one answers htmx with the table and what else depends on the query.
    template: ClassVar[str] = "lists/page.html"
    rows_template: ClassVar[str] = "lists/rows.html"
    swap_template: ClassVar[str] = "lists/swap.html"
    # What its search field asks for.
    searches: ClassVar[str] = "Name"
    # Operations (brokers.rabbitmq.operations) that are offered for selected rows. `values_of` tells on what.
    operations: ClassVar[tuple[str, ...]] = ()
    # One of the `operations`, which also has a button in each row.
    row_operation: ClassVar[str] = ""
    # Rows are of several kinds, so the buttons say which one they are for.
    mixed: ClassVar[bool] = False
    # The operation that adds one.
    declares: ClassVar[str] = ""
    # Cells have a second line.
    two_lines: ClassVar[bool] = False
    # The field of a user that keeps the columns they chose.
    kept_columns: ClassVar[str] = ""
    query: type[Q]
    columns: tuple[Column[R, L], ...]

    @abstractmethod
    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> R:
        """Return every row of some brokers that the user sees."""

    def first_rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> R:
        """Return the rows for a page that is opened: as far as they are known, where a broker takes long."""
        return self.rows(rights, all_facts)

    @abstractmethod
    def select(self, rows: R, query: Q) -> Selection:
        """Filter and order."""

    @abstractmethod
    def lines(self, rows: R, chosen: Indices) -> Sequence[L]:
        """Return some rows as the columns read them."""

    @abstractmethod
    def row(self, line: L, *, several: bool) -> Row:
        """Return what the table draws of a row beside its cells; `several`: the list is over several brokers."""

    def total(self, rows: R, vhost: str) -> int:
        """Count the rows in a vhost, before any filter. An empty `vhost` is all vhosts."""
        if not vhost:
            return len(rows)
        selection = self.select(rows, self.query(vhost=vhost))
        return selection.counts.get("all", len(selection.ordered))

    def values_of(self, line: L) -> Mapping[str, dict[str, str]]:
        """Return what a row stands for as its operations take it, vhosts and names, each under a key of its own."""
        return {}

    def takes(self, line: L, operation: Operation) -> bool:
        """Return whether an operation is one for this row, where rows are of several kinds."""
        return True

    def changed(self, broker_id: int) -> None:
        """Take note that rows of a broker were changed: what was kept of them is old."""

    def at_stake(self, lines: Sequence[L]) -> str:
        """Say what is in some rows that someone is about to change."""
        return ""

    def with_past(self, rows: R, lines: Sequence[L], *, live: bool) -> Sequence[L]:
        """Add what is drawn of the past. `live`: for a live frame, which has more time than a first paint."""
        return lines

    def empty_columns(self, rows: R) -> Collection[str]:
        """Return the keys of columns in which no row has a value. The page leaves them out, unless they are chosen."""
        return ()

    def why_unknown(self, rows: R) -> str:
        """Say why it is not known whether there are rows, where it is not: an empty list then claims nothing."""
        return ""

    def is_loading(self, rows: R) -> bool:
        """Return whether the rows are unknown only because a broker has not responded yet."""
        return False

    def options(self, rows: R) -> Mapping[str, Mapping[str, str]]:
        """Return the values to choose from, with their words, by the filter's name."""
        return {}

    def sentences(self, rows: R, selection: Selection, query: Q, broker: BrokerFacts | None) -> Cells:
        """Return the cells of the page's sentences: how many match, and what is to be said of them."""
        matching = f"{formats.count(len(selection.ordered))} of " if query.filtered else ""
        total = self.counted(self.total(rows, query.vhost))
        return {"page.matching": Cell(text=f"{matching}{total}."), "page.waiting": Cell()}

    def beside(
        self, rights: Rights, all_facts: Sequence[BrokerFacts], broker: BrokerFacts | None, now_ms: int, query: Q
    ) -> tuple[Mapping[str, Any], Cells]:
        """Return what the page shows beside the list, and its cells."""
        return {}, {}

    def api_beside(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> Mapping[str, Any]:
        """Return what an answer of the API has beside its items, as `api_fields` says."""
        return {}

    def counted(self, number: int) -> str:
        """Return `1 queue` or `10,000 queues`."""
        return f"{formats.count(number)} {self.thing if number == 1 else self.things}"

    def read(self, data: Mapping[str, Any]) -> Q:
        """Read a query from a URL (`dict(QueryDict.lists())`) or a subscription's parameters."""
        return read(self.query, data, self.choosable, self.sortable)

    def unread(self, data: Mapping[str, list[str]]) -> tuple[str, ...]:
        """Say what of a URL `read` could not use."""
        return unread(self.query, data, self.choosable, self.sortable)

    @property
    def choosable(self) -> tuple[str, ...]:
        """The columns that may be left out."""
        return tuple(column.key for column in self.columns if column.head)[1:]

    @property
    def sortable(self) -> tuple[str, ...]:
        """The columns that order the list."""
        return tuple(column.key for column in self.columns if column.order is not None)

    def order_by(self, key: str) -> Callable[[R], Floats] | None:
        """Return the order of a column, None if there is no such column or it has none."""
        return next((column.order for column in self.columns if column.key == key), None)

    def url(self, broker_id: int | None = None) -> str:
        """Return its URL for one broker, or for all."""
        if broker_id is None:
            return reverse(f"pages:{self.name}")
        return reverse(f"pages:broker_{self.name}", args=[broker_id])


def broker_column() -> Column[Any, Any]:
    """Return the Broker column of a list whose rows are `BrokerLine`s. It is shown only for several brokers."""
    return Column(
        key="broker",
        head="Broker",
        plain=lambda line: Plain(line.broker, production=line.facts.production),
        css="m0",
        several=True,
    )
