"""The table of a broker's active exchanges, with their publish, confirm and unroutable rates."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlencode

import numpy as np
from numpy.typing import NDArray

from brokers.findings.current import get_current_findings
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.queries.page import build_chart_page_url
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.cell_keys import build_exchange_key
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip, get_metric_last_read_time_ms
from dashboard.core.cells import Cell, Cells

# The page lists this many exchanges and shows a count of the rest.
EXCHANGES_SHOWN = 20
# The metric columns: metric name, header, and the CSS class that hides the column on narrow screens.
COLUMNS = (
    ("publish_rate", "Published", ""),
    ("confirm_rate", "Confirmed", "m0"),
    ("confirm_gap", "Not confirmed", "m0"),
    ("return_rate", "Returned", ""),
    ("drop_rate", "Dropped", ""),
)
_NAME = "name"
_LOST = frozenset({"return_rate", "drop_rate"})
_COUNTED = ("published", "returned", "dropped")
# The metrics on an exchange's chart.
_CHARTED = ("publish_rate", "confirm_rate", "return_rate", "drop_rate")


@dataclass(frozen=True, slots=True)
class ExchangeRow:
    """A row in the exchange table. `name` is empty for the default exchange, and `url` links to a chart."""

    key: str
    name: str
    vhost: str
    url: str


@dataclass(frozen=True, slots=True)
class ExchangeTable:
    """The exchange table. If exchange metrics are unavailable, `why` gives the reason."""

    rows: tuple[ExchangeRow, ...] = ()
    more: int = 0
    why: str = ""
    # Links to a chart of the exchanges with the highest publish rates.
    url: str = ""


@dataclass(frozen=True, slots=True)
class ColumnHeader:
    """`url` sorts the table by this column. `direction` is `ascending`, `descending`, or empty for other columns."""

    label: str
    unit: str
    tip: str
    url: str
    direction: str
    css: str


def build_exchange_table(facts: VisibleBrokerState, sort: str = "") -> tuple[ExchangeTable, Cells]:
    """Return the exchange table and its live-updating values.

    The table lists only exchanges that have received a message and that the user can see. `sort` is the name of the
    column to sort by, prefixed with `-` to reverse the order.
    """
    if facts.snapshot is None:
        return ExchangeTable(), {}
    table = facts.snapshot.table(Kind.EXCHANGE)
    counted = [facts.snapshot.get_last_counter_values(Kind.EXCHANGE, name) for name in _COUNTED]
    used = np.flatnonzero(np.any([np.nan_to_num(values) > 0 for values in counted], axis=0))
    if not facts.sees_all_vhosts:
        vhosts = {vhost.name for vhost in facts.vhosts}
        used = np.array([row for row in used.tolist() if table.objects[row].vhost in vhosts], dtype=np.intp)
    figures = {name: get_metric_column(facts.snapshot, Kind.EXCHANGE, name)[used] for name, _, _ in COLUMNS}
    named = [(table.objects[row].name.casefold(), table.objects[row].vhost.casefold()) for row in used.tolist()]
    order = _sort_row_indexes(figures, named, sort)
    rows, cells = [], Cells()
    unroutable = get_current_findings(facts.id).unroutable_exchanges
    for place in order[:EXCHANGES_SHOWN]:
        exchange = table.objects[int(used[place])]
        key = build_exchange_key(facts.id, exchange.slot)
        chart_url = _build_chart_url(facts.id, exchange.vhost, exchange.name)
        rows.append(ExchangeRow(key, exchange.name, exchange.vhost, chart_url))
        is_problem = exchange.name in unroutable.get(exchange.vhost, ())
        for name, values in figures.items():
            cells[f"{key}.{name}"] = _build_rate_cell(facts, name, float(values[place]), is_problem=is_problem)
    unknown = len(table.slots) > 0 and all(np.isnan(values).all() for values in counted)
    why = _explain_unknown_metric(facts, "publish_rate") if unknown else ""
    url = build_chart_page_url(ChartUrl(tops=(TopRanking(10, "publish_rate", "mean", Kind.EXCHANGE, facts.id),)))
    return ExchangeTable(tuple(rows), max(0, len(order) - EXCHANGES_SHOWN), why, url), cells


def build_column_headers(sort: str, address: Mapping[str, str]) -> tuple[ColumnHeader, ...]:
    """Return the headers with their sort links, which preserve the page's other query parameters (`address`)."""
    row = [_build_column_header(_NAME, "Exchange", "", "", "", sort, address)]
    for name, label, css in COLUMNS:
        spec = get_metric_definition(Kind.EXCHANGE, name)
        row.append(
            _build_column_header(name, label, "/s", spec.says if spec else "", f"num {css}".strip(), sort, address)
        )
    return tuple(row)


def _build_column_header(
    name: str, label: str, unit: str, tip: str, css: str, sort: str, address: Mapping[str, str]
) -> ColumnHeader:
    first, second = (name, f"-{name}") if name == _NAME else (f"-{name}", name)
    direction = {name: "ascending", f"-{name}": "descending"}.get(sort, "")
    query = urlencode({**address, "exchanges": second if sort == first else first})
    return ColumnHeader(label, unit, tip, f"?{query}#exchanges", direction, css)


def _sort_row_indexes(figures: Mapping[str, NDArray[np.float64]], named: list[tuple[str, str]], sort: str) -> list[int]:
    """Return the row indexes in sort order. Unknown values come last, and ties are sorted by name."""
    by_name = sorted(range(len(named)), key=named.__getitem__, reverse=sort == f"-{_NAME}")
    key = sort.removeprefix("-")
    if key == _NAME:
        return by_name
    if key in figures:
        weights = [-figures[key] if sort.startswith("-") else figures[key]]
    else:
        unroutable = np.nan_to_num(figures["return_rate"]) + np.nan_to_num(figures["drop_rate"])
        weights = [-unroutable, -figures["publish_rate"]]
    ranked = np.array(by_name, dtype=np.intp)
    for values in reversed(weights):
        ranked = ranked[np.argsort(values[ranked], kind="stable")]
    return [int(place) for place in ranked]


def _explain_unknown_metric(facts: VisibleBrokerState, name: str) -> str:
    reason = explain_why_metric_is_unknown(Kind.EXCHANGE, name, facts.unknown)
    return reason or cell_builders.explain_missing_data(facts)


def _build_rate_cell(facts: VisibleBrokerState, name: str, value: float, *, is_problem: bool) -> Cell:
    why = _explain_unknown_metric(facts, name)
    # The two rates are read a moment apart, so their difference can be slightly negative.
    value = math.nan if not facts.has_fresh_data else max(value, 0.0) if name == "confirm_gap" else value
    cell = (
        cell_builders.build_unroutable_rate_cell(value, why, is_problem=is_problem)
        if name in _LOST
        else cell_builders.build_rate_cell(value, why, unit=False)
    )
    return add_read_time_to_tooltip(cell, get_metric_last_read_time_ms(facts.snapshot, Kind.EXCHANGE, name))


def _build_chart_url(broker_id: int, vhost: str, name: str) -> str:
    sources = tuple(ChartSeries(rate, Kind.EXCHANGE, broker_id, vhost, name) for rate in _CHARTED)
    return build_chart_page_url(ChartUrl(sources))
