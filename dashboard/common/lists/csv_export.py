"""Exports all matching rows of a list as CSV, with the same fields as the API."""

import math
from collections.abc import Iterator, Sized

from dashboard.accounts.rights import Rights
from dashboard.common.lists.listing import Listing, RowData
from dashboard.common.lists.query import ListQuery
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.csv_format import (
    escape_spreadsheet_formula,
    format_csv_line,
    format_csv_number,
    format_iso_timestamp,
)

# The number of rows built per batch.
_AT_ONCE = 500


def export_list_csv[Q: ListQuery, R: Sized, L: RowData](
    listing: Listing[Q, R, L], rights: Rights, query: Q, now_ms: int, broker_id: int | None = None
) -> Iterator[str] | None:
    """Return the CSV lines, or None if the broker doesn't exist or the user can't access it.

    Unknown values are empty. Text that a spreadsheet would treat as a formula is prefixed with an apostrophe.
    """
    all_facts = list_broker_states(rights, now_ms, None if broker_id is None else [broker_id])
    if broker_id is not None and not all_facts:
        return None
    rows = listing.load_rows(rights, all_facts)
    ordered = listing.filter_and_sort_rows(rows, query).ordered
    columns = [column for column in listing.columns if column.measure or column.value]

    def generate_lines() -> Iterator[str]:
        yield "\ufeff" + format_csv_line(["at", "broker", *(column.measure or column.key for column in columns)])
        for start in range(0, len(ordered), _AT_ONCE):
            for line in listing.get_row_data(rows, ordered[start : start + _AT_ONCE]):
                values = (
                    column.value(line) if column.value else line.get_api_metric(column.measure) for column in columns
                )
                yield format_csv_line(
                    [
                        format_iso_timestamp(line.at_ms) if line.at_ms else "",
                        escape_spreadsheet_formula(line.broker),
                        *map(_format_field, values),
                    ]
                )

    return generate_lines()


def _format_field(value: object) -> str:
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int | float):
        return format_csv_number(float(value))
    if isinstance(value, list | tuple):
        return escape_spreadsheet_formula("; ".join(map(str, value)))
    return escape_spreadsheet_formula(str(value))
