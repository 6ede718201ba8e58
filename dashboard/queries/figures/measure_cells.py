"""The cells of a queue's derived measures, as its page and the list of queues show them. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping

from brokers.measures.registry import measure
from brokers.series.metrics import RATES, Kind
from dashboard import formats
from dashboard.cells import Cell

COUNTERS, TIMESTAMP, OFFSETS, AT_LEAST, ABOUT = range(5)
# Where a time lag comes from, by its lag_source.
SOURCES = {
    COUNTERS: "Calculated from the queue’s counters, which RabbitMQ updates every 5 s.",
    TIMESTAMP: "Based on the timestamp that the publisher set on the oldest message.",
    OFFSETS: "Calculated from the slowest consumer’s offset and the publish rate.",
    AT_LEAST: "The actual lag may be higher. Warren can’t tell the exact age of a message that arrived before "
    "monitoring began, was requeued, or stayed unacked during a purge.",
    ABOUT: (
        "The lag is an estimate, because many messages have passed through the queue since Warren last read its "
        "counters."
    ),
}
_NEVER = "The backlog is not shrinking."


def why_measure(kind: Kind, name: str, reasons: Mapping[str, str]) -> str:
    """Say why a measure is unknown, as the broker's plan says it of it or of what it is computed from; else nothing.

    `reasons` has reasons by `kind.metric`.
    """
    spec = measure(kind, name)
    for metric in (name, *(spec.needs if spec else ())):
        reason = reasons.get(f"{kind.value}.{RATES.get(metric, metric)}")
        if reason:
            return reason
    return ""


def lag_cell(seconds: float, source: float, why: str) -> Cell:
    """The age of the oldest message, and where that is known from."""
    if math.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=why)
    least = source == AT_LEAST
    text = formats.lag(seconds)
    if least and seconds > 0:
        text = f"> {text}"
    elif source == ABOUT:
        text = f"~ {text}"
    return Cell(text=text, exact=source_of(source), zero=seconds == 0)


def source_of(source: float) -> str:
    """Say where a time lag comes from; empty where that is unknown."""
    return "" if math.isnan(source) else SOURCES.get(int(source), "")


def drain_cell(seconds: float, why: str) -> Cell:
    """How long until it is empty."""
    if math.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.drain(seconds), exact=_NEVER if math.isinf(seconds) else "", zero=seconds == 0)


def growth_cell(a_minute: float, why: str, *, unit: bool = False) -> Cell:
    """By how many messages a minute the backlog grows."""
    if math.isnan(a_minute):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(
        text=formats.change(a_minute),
        exact=formats.exact_change(a_minute),
        unit="/min" if unit else "",
        zero=abs(a_minute) < 0.05,
    )
