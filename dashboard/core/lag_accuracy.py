"""Marks consumer lag as a lower bound or an estimate, on pages and on the command line."""

import math

from brokers.core.text import formats

# The values of the `lag_source` metric.
COUNTERS, TIMESTAMP, OFFSETS, AT_LEAST, ABOUT = range(5)


def format_lag_with_accuracy(seconds: float, source: float | None) -> str:
    text = formats.format_lag(seconds)
    if source == AT_LEAST and seconds > 0:
        return f"> {text}"
    return f"~ {text}" if source == ABOUT and not math.isnan(seconds) else text
