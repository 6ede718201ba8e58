"""Parses the times that libraries record, into Unix seconds."""

import datetime as dt
import re
from typing import Final

_DATE_TIME: Final = re.compile(r"(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:[.:]\d+)? ?([+-]\d\d:?\d\d)?", re.ASCII)
# The year 5138 in seconds, and 1973 in milliseconds.
_MILLISECONDS_FROM: Final = 10**11


def parse_time(text: str) -> int | None:
    """Parse Unix seconds, Unix milliseconds or an ISO 8601 time. Of several ISO 8601 times, the last one is used."""
    if text.isascii() and text.isdigit() and len(text) < 20:
        return to_unix_seconds(int(text))
    found = _DATE_TIME.findall(text[-4096:])
    return parse_iso_time("{}T{}{}".format(*found[-1]), dt.UTC) if found else None


def parse_iso_time(text: str, default_zone: dt.tzinfo) -> int | None:
    try:
        time = dt.datetime.fromisoformat(text)
        seconds = int(time.replace(tzinfo=time.tzinfo or default_zone).timestamp())
    except ValueError, OverflowError:
        return None
    return seconds if 0 < seconds < _MILLISECONDS_FROM else None


def to_unix_seconds(number: int | None) -> int | None:
    if number is None or not 0 < number < _MILLISECONDS_FROM * 1000:
        return None
    return number // 1000 if number >= _MILLISECONDS_FROM else number
