"""Text formatting helpers that are shared by many pages."""

import datetime as dt
import math
from collections.abc import Sequence

from brokers.core.text import formats
from brokers.core.units.plurals import pluralize


def format_quantity(number: float, noun: str) -> str:
    """Return a count with its noun, such as `1 message` or `1,200 messages`."""
    return f"{formats.format_count(number)} {pluralize(noun, number)}"


def join_as_english_list(parts: Sequence[str], word: str = "and") -> str:
    """Join the parts as `a, b and c`."""
    return f"{', '.join(parts[:-1])} {word} {parts[-1]}" if len(parts) > 1 else "".join(parts)


def format_truncated_list(names: Sequence[str], total: int) -> str:
    """Format the first `names` of a list of length `total`, as in `a, b and 5 more`."""
    more = total - len(names)
    return ", ".join(names) + (f" and {formats.format_count(more)} more" if more > 0 else "")


def describe_redelivery_percentage(deliver_rate: float, redeliver_rate: float) -> str:
    """Return text that says what percentage of deliveries are redeliveries, or "" if either rate is unknown."""
    if math.isnan(deliver_rate) or math.isnan(redeliver_rate):
        return ""
    if deliver_rate > 0:
        return f"{formats.format_percent(redeliver_rate / deliver_rate)} of deliveries"
    return "nothing is delivered"


def format_day_name(day: dt.date, today: dt.date) -> str:
    """Return `Today`, `Yesterday` or a date such as `Monday 23 November`. A date in another year includes the year."""
    if day == today:
        return "Today"
    if day == today - dt.timedelta(days=1):
        return "Yesterday"
    return f"{day:%A} {day.day} {day:%B}" + (f" {day.year}" if day.year != today.year else "")


def format_milliseconds(value: float) -> str:
    """Format a duration as `0.4 ms`, `31 ms` or `2.3 s`."""
    if value >= 1000:
        return f"{value / 1000:.1f} s"
    return f"{value:.0f} ms" if value >= 9.95 else f"{value:.1f} ms"


def join_names(several: Sequence[str], most: int = 5) -> str:
    """Join names as `a, b and c`, or as `a, b and 7 more` if there are too many."""
    listed = list(several) if len(several) <= most else [*several[: most - 1], f"{len(several) - most + 1} more"]
    return listed[0] if len(listed) == 1 else f"{', '.join(listed[:-1])} and {listed[-1]}"
