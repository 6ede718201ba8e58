"""Phrases that many pages use. Pure."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence

from dashboard import formats


def number_of(number: float, noun: str) -> str:
    """Return `1 message` or `1,200 messages`."""
    return f"{formats.count(number)} {noun}{'' if number == 1 else 's'}"


def listed(parts: Sequence[str], word: str = "and") -> str:
    """Return `a, b and c`."""
    return f"{', '.join(parts[:-1])} {word} {parts[-1]}" if len(parts) > 1 else "".join(parts)


def and_more(names: Sequence[str], total: int) -> str:
    """Return the first names of `total`: `a, b and 5 more`."""
    more = total - len(names)
    return ", ".join(names) + (f" and {formats.count(more)} more" if more > 0 else "")


def redelivered(deliver_rate: float, redeliver_rate: float) -> str:
    """Say what share of deliveries are redeliveries; empty where a rate is unknown."""
    if math.isnan(deliver_rate) or math.isnan(redeliver_rate):
        return ""
    if deliver_rate > 0:
        return f"{formats.percent(redeliver_rate / deliver_rate)} of deliveries"
    return "nothing is delivered"


def day_name(day: dt.date, today: dt.date) -> str:
    """Return `Today`, `Yesterday` or `Monday 23 November`, with the year where it is another one."""
    if day == today:
        return "Today"
    if day == today - dt.timedelta(days=1):
        return "Yesterday"
    return f"{day:%A} {day.day} {day:%B}" + (f" {day.year}" if day.year != today.year else "")
