"""Builds one page of a list, for both its template and its live updates."""

from collections.abc import Sequence, Sized
from dataclasses import replace

from brokers.core.text import formats
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import ANY_QUEUE, Rights
from dashboard.common.lists.columns import Column, build_headers, get_visible_columns
from dashboard.common.lists.filters import (
    build_clear_filter_links,
    build_dropdown,
    build_page_size_links,
    build_quick_filter_links,
)
from dashboard.common.lists.listing import Listing, Row, RowCell, RowData
from dashboard.common.lists.page import ListPage, find_inaccessible_vhosts
from dashboard.common.lists.query import ListQuery
from dashboard.common.lists.selection import compute_page_number_and_count
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.core.batch import get_batch_cache, run_query_once_per_batch
from dashboard.core.cells import Cell, Cells


def build_list_page[Q: ListQuery, R: Sized, L: RowData](
    listing: Listing[Q, R, L],
    rights: Rights,
    query: Q,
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
    shown = selection.shown
    page, pages = compute_page_number_and_count(len(shown), query)
    chosen = shown[(page - 1) * query.page_size : page * query.page_size]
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
        "page.range": Cell(text=_format_row_range(page, query.page_size, len(shown))),
        **{f"b.{facts.id}.last": Cell(since_ms=facts.at_ms) for facts in all_facts if not facts.has_fresh_data},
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
            and can_run_operation(rights, row_operation, line.broker_id, row.vhost, row.name),
        )

    by_index = get_batch_cache(("drawn rows", scope, tuple(column.key for column in columns)))
    missing = chosen[[index not in by_index for index in chosen.tolist()]]
    if len(missing):
        lines = listing.add_sparklines(rows, listing.get_row_data(rows, missing), live=live)
        built = [listing.build_row(line, several=several) for line in lines]
        live_cells = _build_live_cells(built, lines, [*under, *(column for column in columns[1:] if not column.under)])
        built = built if live else list(map(add_static_content, built, lines, strict=True))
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
    )


def _list_permitted_operations(
    names: Sequence[str], rights: Rights, all_facts: Sequence[VisibleBrokerState], vhost: str
) -> tuple[Operation, ...]:
    """Return the operations that the user may run in at least one of the listed vhosts."""
    places = [(facts.id, one.name) for facts in all_facts for one in facts.vhosts if vhost in {"", one.name}]
    operations = (OPERATIONS[name] for name in names)
    return tuple(
        operation
        for operation in operations
        if any(can_run_operation(rights, operation, *place, ANY_QUEUE) for place in places)
    )


def _build_live_cells[L: RowData, R: Sized](
    rows: Sequence[Row], lines: Sequence[L], columns: Sequence[Column[R, L]]
) -> list[Cells]:
    """Return the values of each row that are updated live."""
    by_row: list[Cells] = [{} for _ in rows]
    for column in columns:
        cells = column.cells(lines) if column.cells else map(column.cell, lines) if column.cell else ()
        for own, row, line, cell in zip(by_row, rows, lines, cells, strict=False):
            own[_build_cell_key(row.key, line, column)] = cell
    return by_row


def _build_cell_key[L: RowData, R: Sized](row_key: str, line: L, column: Column[R, L]) -> str:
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
