"""The exchanges of a broker that something is published to: what of it is confirmed, and what leads to no queue."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlencode

import numpy as np
from numpy.typing import NDArray

from brokers.measures.current_values import column
from brokers.measures.registry import measure
from brokers.series.metrics import Kind
from dashboard.cells import Cell, Cells
from dashboard.charts.address import ChartAddress, ChartedMeasure, Top
from dashboard.queries.charts.page import page_url
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.cell_keys import exchange_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time

# Exchanges that the page lists; more are counted.
EXCHANGES_SHOWN = 20
# The columns of figures: measure and head, and the class by which a narrow page leaves it out.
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
# What an exchange's chart shows at once.
_CHARTED = ("publish_rate", "confirm_rate", "return_rate", "drop_rate")


@dataclass(frozen=True, slots=True)
class ExchangeRow:
    """One exchange: `name` is empty for the default exchange, `url` its chart."""

    key: str
    name: str
    vhost: str
    url: str


@dataclass(frozen=True, slots=True)
class Exchanges:
    """What the table shows. `why` says why nothing is known of exchanges, where it is not."""

    rows: tuple[ExchangeRow, ...] = ()
    more: int = 0
    why: str = ""
    # The chart of those that most is published to.
    url: str = ""


@dataclass(frozen=True, slots=True)
class Head:
    """A column's head: where it orders the table, and how it does now (`ascending`, `descending` or nothing)."""

    label: str
    unit: str
    tip: str
    url: str
    direction: str
    css: str


def exchanges(facts: BrokerFacts, sort: str = "") -> tuple[Exchanges, Cells]:
    """Return the exchanges of what a person sees of a broker, and their cells.

    Listed is what anything was published to since the broker began to count. `sort` is a measure's name or `name`,
    with a minus before it for descending; by itself the table begins with what leads nowhere, then with most published.
    """
    if facts.snapshot is None:
        return Exchanges(), {}
    table = facts.snapshot.table(Kind.EXCHANGE)
    counted = [facts.snapshot.counted(Kind.EXCHANGE, name) for name in _COUNTED]
    used = np.flatnonzero(np.any([np.nan_to_num(values) > 0 for values in counted], axis=0))
    if not facts.sees_all_vhosts:
        vhosts = {vhost.name for vhost in facts.vhosts}
        used = np.array([row for row in used.tolist() if table.objects[row].vhost in vhosts], dtype=np.intp)
    figures = {name: column(facts.snapshot, Kind.EXCHANGE, name)[used] for name, _, _ in COLUMNS}
    named = [(table.objects[row].name.casefold(), table.objects[row].vhost.casefold()) for row in used.tolist()]
    order = _order(figures, named, sort)
    rows, cells = [], Cells()
    for place in order[:EXCHANGES_SHOWN]:
        exchange = table.objects[int(used[place])]
        key = exchange_key(facts.id, exchange.slot)
        rows.append(ExchangeRow(key, exchange.name, exchange.vhost, _chart(facts.id, exchange.vhost, exchange.name)))
        for name, values in figures.items():
            cells[f"{key}.{name}"] = _cell(facts, name, float(values[place]))
    unknown = len(table.slots) > 0 and all(np.isnan(values).all() for values in counted)
    why = _why(facts, "publish_rate") if unknown else ""
    url = page_url(ChartAddress(tops=(Top(10, "publish_rate", "mean", Kind.EXCHANGE, facts.id),)))
    return Exchanges(tuple(rows), max(0, len(order) - EXCHANGES_SHOWN), why, url), cells


def heads(sort: str, address: Mapping[str, str]) -> tuple[Head, ...]:
    """Return the heads of the table's columns, the name first; `address` has the page's other parameters."""
    row = [_head(_NAME, "Exchange", "", "", "", sort, address)]
    for name, label, css in COLUMNS:
        spec = measure(Kind.EXCHANGE, name)
        row.append(_head(name, label, "/s", spec.says if spec else "", f"num {css}".strip(), sort, address))
    return tuple(row)


def _head(name: str, label: str, unit: str, tip: str, css: str, sort: str, address: Mapping[str, str]) -> Head:
    first, second = (name, f"-{name}") if name == _NAME else (f"-{name}", name)
    direction = {name: "ascending", f"-{name}": "descending"}.get(sort, "")
    query = urlencode({**address, "exchanges": second if sort == first else first})
    return Head(label, unit, tip, f"?{query}#exchanges", direction, css)


def _order(figures: Mapping[str, NDArray[np.float64]], named: list[tuple[str, str]], sort: str) -> list[int]:
    """Return the places in their order; what is unknown stands last, what is alike goes by name."""
    by_name = sorted(range(len(named)), key=named.__getitem__, reverse=sort == f"-{_NAME}")
    key = sort.removeprefix("-")
    if key == _NAME:
        return by_name
    if key in figures:
        weights = [-figures[key] if sort.startswith("-") else figures[key]]
    else:
        weights = [
            -(np.nan_to_num(figures["return_rate"]) + np.nan_to_num(figures["drop_rate"])),
            -figures["publish_rate"],
        ]
    ranked = np.array(by_name, dtype=np.intp)
    for values in reversed(weights):
        ranked = ranked[np.argsort(values[ranked], kind="stable")]
    return [int(place) for place in ranked]


def _why(facts: BrokerFacts, name: str) -> str:
    return why_measure(Kind.EXCHANGE, name, facts.unknown) or cell_of.why_unknown(facts)


def _cell(facts: BrokerFacts, name: str, value: float) -> Cell:
    why = _why(facts, name)
    # The two rates are read a moment apart, so their difference can be slightly negative.
    value = math.nan if not facts.fresh else max(value, 0.0) if name == "confirm_gap" else value
    cell = cell_of.lost(value, why) if name in _LOST else cell_of.rate(value, why, unit=False)
    return with_read_time(cell, read_ms(facts.snapshot, Kind.EXCHANGE, name))


def _chart(broker_id: int, vhost: str, name: str) -> str:
    sources = tuple(ChartedMeasure(rate, Kind.EXCHANGE, broker_id, vhost, name) for rate in _CHARTED)
    return page_url(ChartAddress(sources))
