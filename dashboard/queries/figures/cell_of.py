"""The cell of a figure: how a count, a rate, a share, an age or a sparkline becomes what a page shows."""

from __future__ import annotations

import math

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.collect.state import Condition
from dashboard import formats
from dashboard.cells import Cell
from dashboard.charts.sparkline import over_an_hour, sparkline
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time


def count(value: float, why: str) -> Cell:
    """A whole number; `why` says why it is unknown, where it is."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.count(value), exact=formats.exact_count(value), zero=value == 0)


def rate(value: float, why: str, *, unit: bool = True) -> Cell:
    """A rate a second; its unit stands beside a large figure and in the head of a table's column."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.rate(value), exact=formats.exact_rate(value), unit="/s" if unit else "", zero=value == 0)


def lost(value: float, why: str) -> Cell:
    """A rate of messages that led to no queue: any at all is a warning. The head of its column has the unit."""
    cell = rate(value, why, unit=False)
    return msgspec.structs.replace(cell, state="warning") if value > 0 else cell


def share(value: float | None, why: str, *, tone: str = "") -> Cell:
    """A share of a limit as a bar and in per cent; `tone` is warning or critical."""
    if value is None:
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.percent(value), share=min(1.0, value), state=tone)


def percent(value: float, why: str) -> Cell:
    """A share of 1, without a bar."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.percent(value), zero=value == 0)


def size(value: float, why: str) -> Cell:
    """A number of bytes."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.size(value), exact=formats.exact_size(value), zero=value == 0)


def total_rate(facts: BrokerFacts, name: str, *, unit: bool = True) -> Cell:
    """A rate of a broker, with the time of its reading. It is unknown while the broker gives no new figures."""
    cell = rate(facts.total(name) if facts.fresh else math.nan, why_total(facts, name), unit=unit)
    return with_read_time(cell, read_ms(facts.snapshot, facts.kind, name))


def duration(seconds: float, why: str) -> Cell:
    """A time span."""
    return Cell(text=formats.UNKNOWN, unknown=why) if math.isnan(seconds) else Cell(text=formats.duration(seconds))


def age(facts: BrokerFacts) -> Cell:
    """How old a broker's figures are; it counts on by itself."""
    if facts.at_ms is None:
        return Cell(text=formats.UNKNOWN, unknown=why_unknown(facts))
    return Cell(since_ms=facts.at_ms, state="" if facts.condition is Condition.LIVE else "stale")


def spark(
    values: NDArray[np.float64],
    times_ms: NDArray[np.int64] | None = None,
    *,
    second: NDArray[np.float64] | None = None,
    floor: float = 0,
    area: bool = True,
) -> Cell:
    """A sparkline of an hour to its last value; `times_ms` where the values (and `second`) are not a minute apart.

    `floor` is the least height that it magnifies to.
    """
    if times_ms is not None:
        values = over_an_hour(times_ms, values)
        second = None if second is None else over_an_hour(times_ms, second)
    return Cell(
        spark=sparkline(_points(values), second=None if second is None else _points(second), floor=floor, area=area)
    )


def _points(values: NDArray[np.float64]) -> list[float | None]:
    return [None if math.isnan(value) else value for value in values.tolist()]


def why_total(facts: BrokerFacts, name: str) -> str:
    """Say why a total of a broker is unknown: what the last poll noted of it, such as a node that did not answer."""
    reasons = facts.unknown if facts.fresh else {}
    return why_measure(facts.kind, name, reasons) or why_unknown(facts)


def why_unknown(facts: BrokerFacts) -> str:
    """Say why a broker's figures are unknown."""
    if facts.condition is Condition.PAUSED:
        return f"Polling is paused for {facts.name}."
    if facts.condition is Condition.NEW:
        return f"Waiting for the first poll of {facts.name}."
    if facts.condition is Condition.UNREACHABLE:
        return f"{facts.name} has been unreachable since {formats.clock(facts.failing_since_ms)}."
    if facts.outdated:
        return f"No new data from {facts.name} since {formats.clock(facts.at_ms)}."
    return f"Waiting for data from {facts.name}."
