"""Builds one page of a list, for both its template and its live updates."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic

from brokers.core.text import formats
from brokers.core.text.wording import format_truncated_list
from brokers.polling.state import Condition
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights
from dashboard.common.lists.columns import Column, ColumnHeader, build_headers, get_visible_columns
from dashboard.common.lists.filters import (
    DropdownFilter,
    Link,
    Option,
    QuickFilterLink,
    build_clear_filter_links,
    build_dropdown,
    build_page_size_links,
    build_quick_filter_links,
)
from dashboard.common.lists.listing import L, Listing, Q, R, Row, RowCell
from dashboard.common.lists.query import get_filters
from dashboard.common.lists.selection import Selection, compute_page_number_and_count
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.batch import get_batch_cache, run_query_once_per_batch
from dashboard.core.cells import Cell, Cells, View, hash_static_content


@dataclass(frozen=True, slots=True)
class InaccessibleVhosts:
    """The vhosts of one broker that Warren can't access.

    - `command`: a shell command that gives Warren access to the first of these vhosts.
    - `instructions`: how to do the same on a hosted broker, which has no shell.
    - `counted`: whether queue metrics for these vhosts are still available through Prometheus.
    """

    number: int
    broker: str
    names: str
    command: str
    instructions: str
    counted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ListPage(Generic[Q]):
    """One page of a list, such as the queue list.

    - `broker`: None if the list covers all brokers.
    - `total`: the number of rows in the selected vhost, before filtering.
    - `beside`: extra template context.
    - `blank`: a code that says why there are no rows, or "" if there are rows.
    """

    listing: Listing[Q, Any, Any]
    broker: VisibleBrokerState | None
    all_facts: tuple[VisibleBrokerState, ...]
    params: Q
    selection: Selection
    columns: tuple[Column[Any, Any], ...]
    heads: tuple[ColumnHeader, ...]
    chips: tuple[QuickFilterLink, ...]
    choices: tuple[DropdownFilter, ...]
    sizes: tuple[Link, ...]
    loosen: tuple[Link, ...]
    rows: tuple[Row, ...]
    total: int
    page: int
    pages: int
    blank: str
    why_unknown: str
    is_loading: bool
    # The operations on selected rows, and the operation that creates an item.
    offers: tuple[Operation, ...]
    declares: tuple[Operation, ...]
    row_operation: Operation | None
    beside: Mapping[str, Any]
    cells: Cells
    zone: dt.tzinfo

    @property
    def base_url(self) -> str:
        """The list's URL without its query."""
        return self.listing.url(self.broker.id if self.broker else None)

    @property
    def is_multi_broker(self) -> bool:
        """Whether the list covers several brokers."""
        return self.broker is None and len(self.all_facts) > 1

    @property
    def name(self) -> str:
        """The prefix of the page's element IDs."""
        return self.listing.name

    @property
    def title(self) -> str:
        return self.listing.things.capitalize()

    @property
    def label(self) -> str:
        """The page title, used for the browser tab and as the table's label for screen readers."""
        return f"{self.title} on {self.broker.name}" if self.broker else self.title

    @property
    def no_broker_message(self) -> str:
        """The message shown before any broker has been added."""
        return f"Add a broker to see its {self.listing.things}."

    @property
    def filter_names(self) -> Collection[str]:
        """The names of the list's filters."""
        return get_filters(type(self.params))

    @property
    def hidden_fields(self) -> tuple[tuple[str, str], ...]:
        """The query parameters that the filter form submits as hidden inputs."""
        kept = [
            (name, value)
            for name, value in self.params.to_url_params()
            if name in self.filter_names and name not in self._visible_field_names
        ]
        return (("sort", self.params.sort), ("page_size", str(self.params.page_size)), *kept)

    @property
    def clear_filter_links(self) -> tuple[Link, ...]:
        """Links for clearing the active filters that have no control in the filter form."""
        return tuple(
            Link(spec.clear, f"{self.base_url}{self.params.build_query_string(**{name: type(value)()})}")
            for name, spec in get_filters(type(self.params)).items()
            if (value := getattr(self.params, name))
            and spec.clear
            and not spec.chips
            and name not in self._visible_field_names
        )

    @property
    def _visible_field_names(self) -> set[str]:
        return {"name", "regex", *SelectionForm.base_fields, *(one.name for one in self.choices)}

    @property
    def has_extra_filters(self) -> bool:
        """Whether one of the filters that phones collapse is in use."""
        return any(getattr(self.params, name, None) for name in ("regex", *(one.name for one in self.choices)))

    @property
    def selection_form(self) -> SelectionForm | None:
        """The fields that select queues by name, if the list has these filters."""
        if "include" not in self.filter_names:
            return None
        return SelectionForm(initial={name: getattr(self.params, name) for name in SelectionForm.base_fields})

    @property
    def clear_selection_url(self) -> str:
        return f"{self.base_url}{self.params.build_query_string(include='', exclude='', work_queues_only=False)}"

    @property
    def column_picker_options(self) -> tuple[Option, ...]:
        """The options in the column picker."""
        # A default column that is hidden because it is empty stays selected.
        selected, _ = get_visible_columns(self.listing.columns, self.params.cols, several=self.is_multi_broker)
        keys = {column.key for column in selected}
        return tuple(
            Option(column.key, column.head, column.key in keys)
            for column in self.listing.columns[1:]
            if column.head and (self.is_multi_broker or not column.several)
        )

    @property
    def can_see_all_vhosts(self) -> bool:
        """Whether the user can see every vhost of every listed broker."""
        return all(facts.sees_all_vhosts for facts in self.all_facts)

    @property
    def stale(self) -> bool:
        """Whether this is a single-broker list whose metrics are out of date."""
        return self.broker is not None and self.broker.is_polling_behind

    @property
    def has_metrics(self) -> bool:
        """Whether any broker has reported metrics, however old."""
        return any(facts.at_ms for facts in self.all_facts)

    @property
    def data_age_key(self) -> str:
        """The key of the live-updating element that shows how old the metrics are."""
        return f"b.{self.broker.id}.age" if self.broker else "page.age"

    @property
    def rows_fragment_url(self) -> str:
        """The URL that returns only this page's rows."""
        return self._build_url(self.params.build_query_string(page=self.page), "part=rows")

    @property
    def csv_url(self) -> str:
        """The URL that exports all matching rows as CSV."""
        return self._build_url(self.params.build_query_string(page=1), "format=csv")

    def _build_url(self, query: str, more: str) -> str:
        return f"{self.base_url}{query}{'&' if query else '?'}{more}"

    @property
    def bulk_action_url(self) -> str:
        """The URL that the selected rows are submitted to."""
        return f"{self.base_url}/chosen{self.params.build_query_string(page=1)}"

    @property
    def live_update_params(self) -> dict[str, Any]:
        """The parameters of the page's live subscription."""
        params = {**self.params.to_subscription_params(), "list": self.listing.name, "page": str(self.page)}
        return {**params, "broker": self.broker.id} if self.broker else params

    @property
    def previous_url(self) -> str:
        """The URL of the previous page, or "" on the first page."""
        return f"{self.base_url}{self.params.build_query_string(page=self.page - 1)}" if self.page > 1 else ""

    @property
    def next_url(self) -> str:
        """The URL of the next page, or "" on the last page."""
        return f"{self.base_url}{self.params.build_query_string(page=self.page + 1)}" if self.page < self.pages else ""

    @property
    def stale_brokers(self) -> tuple[VisibleBrokerState, ...]:
        """The brokers whose metrics are out of date. Always empty for a single-broker list."""
        if self.broker is not None:
            return ()
        return tuple(facts for facts in self.all_facts if facts.snapshot is not None and not facts.has_fresh_data)

    @property
    def paused_brokers(self) -> tuple[VisibleBrokerState, ...]:
        """The listed brokers whose metrics are out of date because polling is paused."""
        return tuple(facts for facts in self.stale_brokers if facts.condition is Condition.PAUSED)

    @property
    def inaccessible_vhosts(self) -> tuple[InaccessibleVhosts, ...]:
        """The vhosts that Warren can't access, grouped by broker."""
        return tuple(
            closed for facts in self.all_facts if (closed := find_inaccessible_vhosts(facts, self.params.vhost))
        )

    def build_live_view(self) -> View:
        """Return the values to send over the WebSocket to update this page."""
        newest = max((facts.at_ms or 0 for facts in self.all_facts), default=0)
        shape = hash_static_content(
            self.blank,
            self.why_unknown if self.blank else "",
            [column.key for column in self.columns],
            self.pages,
            self.page,
            self.selection.name_error,
            *self.selection.errors,
            self.stale,
            self.beside,
            [facts.id for facts in self.stale_brokers],
            [(closed.broker, closed.number) for closed in self.inaccessible_vhosts],
            sorted((row.key, row.static_content) for row in self.rows if row.static_content),
        )
        return View(cells=self.cells, order=[row.key for row in self.rows], at_ms=newest, shape=shape)


def build_list_page(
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
    """Build one page of a list. Return None if the broker doesn't exist or the user can't access it.

    `kept` holds the columns saved in the user's preferences. Pass `live=True` to build a live update instead of the
    initial page. A live update leaves out static content, but includes data that is slow to load.
    """
    all_facts = list_broker_states(rights, now_ms, None if broker_id is None else [broker_id])
    if broker_id is not None and not all_facts:
        return None
    broker = all_facts[0] if broker_id is not None else None
    several = broker is None and len(all_facts) > 1
    columns, cols = get_visible_columns(listing.columns, query.cols or kept, several=several)
    query = replace(query, cols=cols)
    # Live views of the same list share its rows, and each row's cells.
    scope = listing.name, broker_id
    rows = run_query_once_per_batch(
        ("rows", scope), lambda: (listing.load_rows if live else listing.load_rows_for_first_render)(rights, all_facts)
    )
    empty = () if cols else run_query_once_per_batch(("empty columns", scope), lambda: listing.list_empty_columns(rows))
    columns = tuple(column for column in columns if column.key not in empty)
    total = listing.count_rows(rows, query.vhost)
    first_page = replace(query, page=1)
    selection = run_query_once_per_batch(
        ("selection", scope, first_page), lambda: listing.filter_and_sort_rows(rows, query)
    )
    page, pages = compute_page_number_and_count(len(selection.ordered), query)
    chosen = selection.ordered[(page - 1) * query.page_size : page * query.page_size]
    why_unknown = listing.explain_why_list_is_incomplete(rows)
    under = [column for column in listing.columns if column.under]
    beside, cells = listing.get_extra_page_context(rights, all_facts, broker, now_ms, query)
    cells = {
        **cells,
        **run_query_once_per_batch(
            ("summary", scope, first_page), lambda: listing.build_summary_cells(rows, selection, query, broker)
        ),
        **{
            f"page.{name}": Cell(
                text=formats.UNKNOWN if why_unknown and not len(rows) else formats.format_count(number)
            )
            for name, number in selection.counts.items()
        },
        "page.total": Cell(text=listing.format_count_with_noun(total)),
        "page.range": Cell(text=_format_row_range(page, query.page_size, len(selection.ordered))),
        **_build_data_age_cells(all_facts, broker),
    }
    marks = {facts.id: facts for facts in all_facts} if several else {}
    offers = _list_permitted_operations(listing.operations, rights, all_facts, query.vhost)
    row_operation = next((operation for operation in offers if operation.name == listing.row_operation), None)

    def add_static_content(row: Row, line: L) -> Row:
        return replace(
            row,
            cells=tuple(
                RowCell(
                    column.css, _build_cell_key(row.key, line, column), column.plain(line) if column.plain else None
                )
                for column in columns[1:]
            ),
            under="".join(_build_cell_key(row.key, line, column) for column in under),
            broker_mark=marks.get(line.broker_id),
            has_action=row_operation is not None
            and can_run_operation(rights, row_operation, line.broker_id, row.vhost),
        )

    by_index = get_batch_cache(("drawn rows", scope, tuple(column.key for column in columns)))
    missing = chosen[[index not in by_index for index in chosen.tolist()]]
    if len(missing):
        lines = listing.add_sparklines(rows, listing.get_row_data(rows, missing), live=live)
        built = [listing.build_row(line, several=several) for line in lines]
        live_cells = _build_live_cells(built, lines, [*under, *(column for column in columns[1:] if not column.under)])
        built = built if live else list(map(add_static_content, built, lines))
        by_index.update(zip(missing.tolist(), zip(built, live_cells, strict=True), strict=True))
    drawn = []
    for row, own in map(by_index.__getitem__, chosen.tolist()):
        drawn.append(row)
        cells |= own
    base, options = listing.url(broker_id), {} if live else listing.get_filter_options(rows)
    return ListPage(
        listing=listing,
        broker=broker,
        all_facts=tuple(all_facts),
        params=query,
        selection=selection,
        columns=columns,
        heads=() if live else build_headers(columns, query, base),
        chips=() if live else build_quick_filter_links(query, base),
        choices=tuple(build_dropdown(query, name, words) for name, words in options.items() if name != "vhost"),
        sizes=() if live else build_page_size_links(query, base),
        loosen=build_clear_filter_links(query, base) if not drawn and total else (),
        rows=tuple(drawn),
        total=total,
        page=page,
        pages=pages,
        blank="" if drawn else "nothing" if total else _get_empty_list_reason(all_facts, query.vhost),
        why_unknown=why_unknown,
        is_loading=listing.is_loading(rows),
        offers=offers,
        row_operation=row_operation,
        declares=_list_permitted_operations(
            (listing.declares,) if broker and listing.declares else (), rights, all_facts, query.vhost
        ),
        beside=beside,
        cells=cells,
        zone=zone,
    )


def _list_permitted_operations(
    names: Sequence[str], rights: Rights, all_facts: Sequence[VisibleBrokerState], vhost: str
) -> tuple[Operation, ...]:
    """Return the operations that the user may run in at least one of the listed vhosts."""
    places = [(facts.id, one.name) for facts in all_facts for one in facts.vhosts if vhost in {"", one.name}]
    operations = (OPERATIONS[name] for name in names)
    return tuple(
        operation for operation in operations if any(can_run_operation(rights, operation, *place) for place in places)
    )


def _build_live_cells(rows: Sequence[Row], lines: Sequence[L], columns: Sequence[Column[R, L]]) -> list[Cells]:
    """Return the values of each row that are updated live."""
    by_row: list[Cells] = [{} for _ in rows]
    for column in columns:
        cells = column.cells(lines) if column.cells else map(column.cell, lines) if column.cell else ()
        for own, row, line, cell in zip(by_row, rows, lines, cells, strict=False):
            own[_build_cell_key(row.key, line, column)] = cell
    return by_row


def _build_cell_key(row_key: str, line: L, column: Column[R, L]) -> str:
    """Return a cell's key in live updates, or "" for a static column."""
    return f"{row_key}.{column.field(line) if column.field else column.key}" if column.cells or column.cell else ""


def _format_row_range(page: int, size: int, matches: int) -> str:
    """Format the range of rows on a page, such as `51–100 of 214`."""
    if not matches:
        return "No rows"
    last = min(matches, page * size)
    return (
        f"{formats.format_count((page - 1) * size + 1)}–{formats.format_count(last)} of {formats.format_count(matches)}"
    )


def _get_empty_list_reason(all_facts: Sequence[VisibleBrokerState], vhost: str) -> str:
    if not all_facts:
        return "no_broker"
    if all(facts.snapshot is None for facts in all_facts):
        return "new"
    if not any(facts.vhosts for facts in all_facts):
        return "no_vhost"
    return "closed" if any(find_inaccessible_vhosts(facts, vhost) for facts in all_facts) else "empty"


def find_inaccessible_vhosts(facts: VisibleBrokerState, only: str = "") -> InaccessibleVhosts | None:
    """Return the vhosts of a broker that Warren can't access, or None if there are none.

    If `only` names a vhost, only that vhost is checked.
    """
    shut = [vhost for vhost in facts.vhosts if vhost.readable is False and only in {"", vhost.name}]
    vhosts = [vhost.name for vhost in shut]
    if not vhosts:
        return None
    names = format_truncated_list(vhosts[:3], len(vhosts))
    command, instructions = facts.build_grant_command(vhosts[0]), facts.describe_hosted_grant(vhosts[0])
    return InaccessibleVhosts(
        len(vhosts), facts.name, names, command, instructions, counted=all(vhost.queues >= 0 for vhost in shut)
    )


def _build_data_age_cells(all_facts: Sequence[VisibleBrokerState], broker: VisibleBrokerState | None) -> Cells:
    """Return the live-updating values that show how old each broker's metrics are."""
    if broker is not None:
        return {f"b.{broker.id}.age": cell_builders.build_data_age_cell(broker)}
    moments = [facts.at_ms for facts in all_facts if facts.at_ms]
    if not moments:
        return {}
    fresh = [facts.at_ms for facts in all_facts if facts.at_ms and facts.has_fresh_data]
    # Each unresponsive broker gets a note with the age of its metrics.
    silent = {
        f"b.{facts.id}.last": Cell(since_ms=facts.at_ms)
        for facts in all_facts
        if facts.at_ms and not facts.has_fresh_data
    }
    return {"page.age": Cell(since_ms=min(fresh or moments), state="" if fresh else "stale"), **silent}
