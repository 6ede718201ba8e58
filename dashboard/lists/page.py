"""One page of a list as a user sees it: what its template draws, and what live frames carry."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic

from brokers.collect.state import Condition
from brokers.rabbitmq.errors import grant_command
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard import formats
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.lists.columns import Column, Head, heads, shown_columns
from dashboard.lists.filters import ChipLink, Choice, Link, Option, chips, choice, loosenings, sizes
from dashboard.lists.listing import L, Listing, Q, R, Row, RowCell
from dashboard.lists.query import filters_of
from dashboard.lists.selection import Selection, page_of
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.wording import and_more


@dataclass(frozen=True, slots=True)
class ClosedVhosts:
    """Vhosts that Warren can't access. `command` opens the first of them.

    `counted`: Prometheus tells the metrics of their queues all the same, and nothing of how these are defined.
    """

    number: int
    broker: str
    names: str
    command: str
    counted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ListPage(Generic[Q]):
    """One page of a list. `broker` is the broker, None if the list is over all; `total` counts the vhost's rows.

    `blank` says why there are no rows, and is empty if there are some: `no_broker`, `new`, `no_vhost`, `closed`,
    `empty`, `nothing` (none matches). `beside` is what the list alone shows.
    """

    listing: Listing[Q, Any, Any]
    broker: BrokerFacts | None
    all_facts: tuple[BrokerFacts, ...]
    params: Q
    selection: Selection
    columns: tuple[Column[Any, Any], ...]
    heads: tuple[Head, ...]
    chips: tuple[ChipLink, ...]
    choices: tuple[Choice, ...]
    sizes: tuple[Link, ...]
    loosen: tuple[Link, ...]
    rows: tuple[Row, ...]
    total: int
    page: int
    pages: int
    blank: str
    why_unknown: str
    is_loading: bool
    # Operations on selected rows, and the one that adds a row.
    offers: tuple[Operation, ...]
    declares: tuple[Operation, ...]
    row_operation: Operation | None
    beside: Mapping[str, Any]
    cells: Cells
    zone: dt.tzinfo

    @property
    def base(self) -> str:
        """The list's URL without its query."""
        return self.listing.url(self.broker.id if self.broker else None)

    @property
    def several(self) -> bool:
        """The list is over several brokers."""
        return self.broker is None and len(self.all_facts) > 1

    @property
    def name(self) -> str:
        """What the ids of the page's elements begin with."""
        return self.listing.name

    @property
    def title(self) -> str:
        """The page's head."""
        return self.listing.things.capitalize()

    @property
    def label(self) -> str:
        """The name of the page and its table for screen readers and browser tabs."""
        return f"{self.title} on {self.broker.name}" if self.broker else self.title

    @property
    def appear(self) -> str:
        """What is said before there is a broker."""
        return f"Add a broker to see its {self.listing.things}."

    @property
    def filters(self) -> Collection[str]:
        """The names of its filters."""
        return filters_of(type(self.params))

    @property
    def hidden(self) -> tuple[tuple[str, str], ...]:
        """The parameters that the filter form must keep, though it has no control for them."""
        kept = [
            (name, value) for name, value in self.params.items() if name in self.filters and name not in self._fields
        ]
        return (("sort", self.params.sort), ("page_size", str(self.params.page_size)), *kept)

    @property
    def link_filters(self) -> tuple[Link, ...]:
        """A link to clear each filter that only a link can set, such as the channels of one connection."""
        return tuple(
            Link(spec.clear, f"{self.base}{self.params.query(**{name: type(value)()})}")
            for name, spec in filters_of(type(self.params)).items()
            if (value := getattr(self.params, name)) and spec.clear and not spec.chips and name not in self._fields
        )

    @property
    def _fields(self) -> set[str]:
        return {"name", "regex", *(one.name for one in self.choices)}

    @property
    def offered(self) -> tuple[Option, ...]:
        """The columns to choose from."""
        keys = {column.key for column in self.columns}
        return tuple(
            Option(column.key, column.head, column.key in keys)
            for column in self.listing.columns[1:]
            if column.head and (self.several or not column.several)
        )

    @property
    def sees_whole(self) -> bool:
        """The user sees the whole of every broker that the list is over."""
        return all(facts.sees_all_vhosts for facts in self.all_facts)

    @property
    def stale(self) -> bool:
        """The one broker's metrics are not of now."""
        return self.broker is not None and self.broker.lags

    @property
    def has_figures(self) -> bool:
        """At least one broker has told something, however old."""
        return any(facts.at_ms for facts in self.all_facts)

    @property
    def age_key(self) -> str:
        """The key of the cell that says how old the metrics are."""
        return f"b.{self.broker.id}.age" if self.broker else "page.age"

    @property
    def rows_url(self) -> str:
        """The URL of this page's rows alone."""
        return self._address(self.params.query(page=self.page), "part=rows")

    @property
    def file_url(self) -> str:
        """The URL of all that matches as CSV."""
        return self._address(self.params.query(page=1), "format=csv")

    def _address(self, query: str, more: str) -> str:
        return f"{self.base}{query}{'&' if query else '?'}{more}"

    @property
    def chosen_url(self) -> str:
        """Where rows are sent that were selected."""
        return f"{self.base}/chosen{self.params.query(page=1)}"

    @property
    def subscription(self) -> dict[str, Any]:
        """What the page subscribes to: the query, on the page that is shown."""
        params = {**self.params.plain(), "list": self.listing.name, "page": str(self.page)}
        return {**params, "broker": self.broker.id} if self.broker else params

    @property
    def previous_url(self) -> str:
        """The page before, empty on the first."""
        return f"{self.base}{self.params.query(page=self.page - 1)}" if self.page > 1 else ""

    @property
    def next_url(self) -> str:
        """The page after, empty on the last."""
        return f"{self.base}{self.params.query(page=self.page + 1)}" if self.page < self.pages else ""

    @property
    def silent(self) -> tuple[BrokerFacts, ...]:
        """Of a list over all brokers: those that don't answer."""
        if self.broker is not None:
            return ()
        return tuple(facts for facts in self.all_facts if facts.snapshot is not None and not facts.fresh)

    @property
    def paused(self) -> tuple[BrokerFacts, ...]:
        """Those of them that nobody polls."""
        return tuple(facts for facts in self.silent if facts.condition is Condition.PAUSED)

    @property
    def closed(self) -> tuple[ClosedVhosts, ...]:
        """Of each broker the vhosts that Warren can't access."""
        return tuple(closed for facts in self.all_facts if (closed := closed_vhosts(facts, self.params.vhost)))

    def view(self) -> View:
        """Return what a live subscription gets."""
        newest = max((facts.at_ms or 0 for facts in self.all_facts), default=0)
        shape = shape_of(
            self.blank,
            self.why_unknown if self.blank else "",
            [column.key for column in self.columns],
            self.pages,
            self.page,
            self.selection.name_error,
            self.stale,
            self.beside,
            [facts.id for facts in self.silent],
            [(closed.broker, closed.number) for closed in self.closed],
            sorted((row.key, row.lasting) for row in self.rows if row.lasting),
        )
        return View(cells=self.cells, order=[row.key for row in self.rows], at_ms=newest, shape=shape)


def list_page(
    listing: Listing[Q, R, L],
    rights: Rights,
    query: Q,
    zone: dt.tzinfo,
    now_ms: int,
    broker_id: int | None = None,
    *,
    kept: Sequence[str] = (),
    live: bool = False,
) -> ListPage[Q] | None:
    """Return a page of a list as the user sees it, None if they do not see the broker or it is not there.

    `kept` is the columns that they chose before, for a query that names none. `live`: for a live frame, which brings
    what a first paint does without.
    """
    all_facts = facts_of(rights, now_ms, None if broker_id is None else [broker_id])
    if broker_id is not None and not all_facts:
        return None
    broker = all_facts[0] if broker_id is not None else None
    several = broker is None and len(all_facts) > 1
    columns, cols = shown_columns(listing.columns, query.cols or kept, several=several)
    query = replace(query, cols=cols)
    rows = listing.rows(rights, all_facts) if live else listing.first_rows(rights, all_facts)
    empty = () if cols else listing.empty_columns(rows)
    columns = tuple(column for column in columns if column.key not in empty)
    total = listing.total(rows, query.vhost)
    selection = listing.select(rows, query)
    page, pages = page_of(len(selection.ordered), query)
    chosen = selection.ordered[(page - 1) * query.page_size : page * query.page_size]
    why_unknown = listing.why_unknown(rows)
    under = [column for column in listing.columns if column.under]
    beside, cells = listing.beside(rights, all_facts, broker, now_ms, query)
    cells = {
        **cells,
        **listing.sentences(rows, selection, query, broker),
        **{
            f"page.{name}": Cell(text=formats.UNKNOWN if why_unknown and not len(rows) else formats.count(number))
            for name, number in selection.counts.items()
        },
        "page.total": Cell(text=listing.counted(total)),
        "page.range": Cell(text=_range(page, query.page_size, len(selection.ordered))),
        **_ages(all_facts, broker),
    }
    drawn = []
    marks = {facts.id: facts for facts in all_facts} if several else {}
    offers = _offers(listing.operations, rights, all_facts, query.vhost)
    row_operation = next((operation for operation in offers if operation.name == listing.row_operation), None)
    for line in listing.with_past(rows, listing.lines(rows, chosen), live=live):
        row = listing.row(line, several=several)
        below = [_live(row.key, line, column, cells) for column in under]
        drawn.append(
            replace(
                row,
                cells=_cells(row.key, line, columns, cells),
                under="".join(below),
                broker_mark=marks.get(line.broker_id),
                has_action=row_operation is not None and may(rights, row_operation, line.broker_id, row.vhost),
            )
        )
    base = listing.url(broker_id)
    return ListPage(
        listing=listing,
        broker=broker,
        all_facts=tuple(all_facts),
        params=query,
        selection=selection,
        columns=columns,
        heads=heads(columns, query, base),
        chips=chips(query, base),
        choices=tuple(choice(query, name, words) for name, words in listing.options(rows).items() if name != "vhost"),
        sizes=sizes(query, base),
        loosen=loosenings(query, base) if not drawn and total else (),
        rows=tuple(drawn),
        total=total,
        page=page,
        pages=pages,
        blank="" if drawn else "nothing" if total else _blank(all_facts, query.vhost),
        why_unknown=why_unknown,
        is_loading=listing.is_loading(rows),
        offers=offers,
        row_operation=row_operation,
        declares=_offers((listing.declares,) if broker and listing.declares else (), rights, all_facts, query.vhost),
        beside=beside,
        cells=cells,
        zone=zone,
    )


def _offers(
    names: Sequence[str], rights: Rights, all_facts: Sequence[BrokerFacts], vhost: str
) -> tuple[Operation, ...]:
    """Return the operations that the user may do on some of the rows."""
    places = [(facts.id, one.name) for facts in all_facts for one in facts.vhosts if vhost in {"", one.name}]
    operations = (OPERATIONS[name] for name in names)
    return tuple(operation for operation in operations if any(may(rights, operation, *place) for place in places))


def _cells(key: str, line: L, columns: Sequence[Column[R, L]], cells: Cells) -> tuple[RowCell, ...]:
    """Return the cells of a row but the first, which is its name; what live ones show goes into `cells`."""
    return tuple(
        RowCell(column.css, _live(key, line, column, cells), column.plain(line) if column.plain else None)
        for column in columns[1:]
    )


def _live(key: str, line: L, column: Column[R, L], cells: Cells) -> str:
    """Put what a live cell shows into `cells`, and return its key there; empty for a plain one."""
    if column.cell is None:
        return ""
    field = f"{key}.{column.field(line) if column.field else column.key}"
    if field not in cells:
        cells[field] = column.cell(line)
    return field


def _range(page: int, size: int, matches: int) -> str:
    """Say which rows of how many a page shows: `51–100 of 214`."""
    if not matches:
        return "No rows"
    last = min(matches, page * size)
    return f"{formats.count((page - 1) * size + 1)}–{formats.count(last)} of {formats.count(matches)}"


def _blank(all_facts: Sequence[BrokerFacts], vhost: str) -> str:
    if not all_facts:
        return "no_broker"
    if all(facts.snapshot is None for facts in all_facts):
        return "new"
    if not any(facts.vhosts for facts in all_facts):
        return "no_vhost"
    return "closed" if any(closed_vhosts(facts, vhost) for facts in all_facts) else "empty"


def closed_vhosts(facts: BrokerFacts, only: str = "") -> ClosedVhosts | None:
    """Return the vhosts of a broker that Warren can't access, or None. `only` limits them to one vhost."""
    shut = [vhost for vhost in facts.vhosts if vhost.readable is False and only in {"", vhost.name}]
    vhosts = [vhost.name for vhost in shut]
    if not vhosts:
        return None
    names = and_more(vhosts[:3], len(vhosts))
    command = grant_command(vhosts[0], facts.username) if facts.sees_all_vhosts else ""
    return ClosedVhosts(len(vhosts), facts.name, names, command, counted=all(vhost.queues >= 0 for vhost in shut))


def _ages(all_facts: Sequence[BrokerFacts], broker: BrokerFacts | None) -> Cells:
    """Return the cells that say how old the metrics are: of one broker, or of all."""
    if broker is not None:
        return {f"b.{broker.id}.age": cell_of.age(broker)}
    moments = [facts.at_ms for facts in all_facts if facts.at_ms]
    if not moments:
        return {}
    fresh = [facts.at_ms for facts in all_facts if facts.at_ms and facts.fresh]
    # Of brokers that are silent a note says how old their metrics are.
    silent = {
        f"b.{facts.id}.last": Cell(since_ms=facts.at_ms) for facts in all_facts if facts.at_ms and not facts.fresh
    }
    return {"page.age": Cell(since_ms=min(fresh or moments), state="" if fresh else "stale"), **silent}
