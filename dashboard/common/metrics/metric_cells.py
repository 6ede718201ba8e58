"""Formats a queue's consumer lag, drain time and growth for live display."""

import math
from collections.abc import Mapping

from brokers.core.text import formats
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import RATES, Kind
from dashboard.core.cells import Cell
from dashboard.core.lag_accuracy import ABOUT, AT_LEAST, COUNTERS, OFFSETS, TIMESTAMP, format_lag_with_accuracy

# Explanations of how consumer lag was calculated, keyed by the value of `lag_source`.
SOURCES = {
    COUNTERS: "The lag is calculated from the queue’s message counters, which RabbitMQ updates every 5 s.",
    TIMESTAMP: "The lag is based on the timestamp that the publisher set on the oldest message.",
    OFFSETS: "The lag is calculated from the slowest consumer’s offset and the publish rate.",
    AT_LEAST: (
        "The actual lag may be higher. Some messages may have arrived before monitoring began. Held messages, "
        "requeues and purges can also hide a message’s true age."
    ),
    ABOUT: ("This value is an estimate. Many messages have passed through the queue since the last poll."),
}
_NEVER = "The backlog is not shrinking."


def explain_why_metric_is_unknown(kind: Kind, name: str, reasons: Mapping[str, str]) -> str:
    """Return why a metric is unavailable, or "" if no reason is known.

    `reasons` maps `kind.metric` names to explanations. For a derived metric, the metrics that it is calculated from are
    looked up too.
    """
    spec = get_metric_definition(kind, name)
    for metric in (name, *(spec.needs if spec else ())):
        reason = reasons.get(f"{kind.value}.{RATES.get(metric, metric)}")
        if reason:
            return reason
    return ""


def build_lag_cell(seconds: float, source: float, why: str) -> Cell:
    """Format consumer lag for live display, with a tooltip that explains how it was calculated."""
    if math.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=why)
    text = format_lag_with_accuracy(seconds, source)
    return Cell(text=text, exact=describe_lag_calculation(source), zero=seconds == 0)


def describe_lag_calculation(source: float) -> str:
    """Return a sentence that explains how consumer lag was calculated, or "" if the method is unknown."""
    return "" if math.isnan(source) else SOURCES.get(int(source), "")


def build_drain_time_cell(seconds: float, why: str) -> Cell:
    if math.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.format_drain_time(seconds), exact=_NEVER if math.isinf(seconds) else "", zero=seconds == 0)


def build_growth_cell(a_minute: float, why: str, *, unit: bool = False) -> Cell:
    """Format the backlog's growth in messages per minute, for live display."""
    if math.isnan(a_minute):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(
        text=formats.format_signed_change(a_minute),
        exact=formats.format_unabbreviated_change(a_minute),
        unit="/min" if unit else "",
        zero=abs(a_minute) < 0.05,
    )
