"""Parses points in time: ISO 8601, Unix seconds, the times that Warren prints, and `now-1h`."""

import datetime as dt
import math
import re
from fractions import Fraction
from typing import Final

from brokers.core import clock
from brokers.core.units.durations import parse_duration
from brokers.core.units.numbers import NotANumberError, normalize_text

_EXPECTED: Final = (
    "Enter a time in RFC 3339 format (2026-11-24T18:00:00Z), in Unix seconds, or such as now-1h or now+2h."
)
_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_MILLISECOND: Final = dt.timedelta(milliseconds=1)
_LATEST_MS: Final = (dt.datetime(2200, 1, 1, tzinfo=dt.UTC) - _EPOCH) // _MILLISECOND
_MONTH_NAMES: Final = "january february march april may june july august september october november december"
_MONTHS: Final = {name[:length]: month for month, name in enumerate(_MONTH_NAMES.split(), 1) for length in (3, 4, 9)}
_DAYS: Final = {"": 0, "today": 0, "yesterday": -1, "tomorrow": 1}

_UNIX: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?")
# In both patterns, a space can stand for `+`, because URL decoding turns `+` into a space.
_RELATIVE: Final = re.compile(r"now|now ?- ?(?P<minus>.+)|(?P<ago>.+) ago|(?:now ?[+ ] ?|in )(?P<plus>.+)")
_DATE_AND_TIME: Final = re.compile(
    r"(?:(?P<date>(?!.*\dt\d+ ).+?)(?:t|,? (?:at )?))??(?P<time>\d\d?:\d\d(?::\d\d(?:[.,]\d+)?)?)"
    r"(?P<utc> ?(?:z|utc|gmt))?(?:(?: ?(?P<sign>[+-])| )(?P<offset>\d\d(?::?[0-5]\d)?))?(?: (?P<name>[a-z]{3,5}))?",
    re.ASCII,
)
_NAMED_DATE: Final = re.compile(
    r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? )?(?:(\d\d?) ([a-z]+)|([a-z]+) (\d\d?))(?:,? (\d{4}))?", re.ASCII
)


def parse_time_ms(value: object, zone: dt.tzinfo | None = None, *, latest: bool = False) -> int:
    """Parse a time into Unix milliseconds.

    A time without a UTC offset is in `zone`, and is refused if there is no zone. When daylight saving time ends, the
    same local time occurs twice. The earlier one is used, or the later one if `latest` is true.
    """
    text = normalize_text(value).lower()
    if _UNIX.fullmatch(text):
        at_ms = math.floor(Fraction(text) * 1000)
        if 10**12 <= at_ms // 1000 < _LATEST_MS:
            raise ValueError(f"{text} looks like milliseconds. Write Unix seconds: {at_ms // 10**6}.")
    elif relative := _RELATIVE.fullmatch(text):
        distance = relative["minus"] or relative["ago"] or relative["plus"] or "0s"
        if not (distance[0].isdigit() and distance[-1].isalpha()):
            raise NotANumberError(_EXPECTED)
        if re.search(r"[0-9] ?M\b", str(value)):
            raise ValueError("M is ambiguous. Write min for minutes, or 30d for a month.")
        at_ms = clock.now_ms() + round(parse_duration(distance) * (1000 if relative["plus"] else -1000))
    else:
        at_ms = _parse_calendar_time_ms(text, zone, latest=latest)
    if not 0 <= at_ms < _LATEST_MS:
        raise ValueError("The time must be between 1970 and 2199.")
    return at_ms


def parse_time(value: object, zone: dt.tzinfo | None = None) -> dt.datetime:
    """Like `parse_time_ms`, but return a datetime."""
    return (_EPOCH + parse_time_ms(value, zone) * _MILLISECOND).astimezone(zone or dt.UTC)


def parse_date(value: object, zone: dt.tzinfo = dt.UTC) -> dt.date:
    """Parse a day, such as `2026-11-23`, `23 Nov` or `yesterday`. `zone` determines which day is today."""
    text = normalize_text(value).lower()
    _reject_unknown_date_order(text)
    try:
        return _read_date(text or "blank", zone)
    except ValueError:
        raise NotANumberError("Enter a date between 1970 and 2199, such as 2026-11-23.") from None


def _parse_calendar_time_ms(text: str, zone: dt.tzinfo | None, *, latest: bool) -> int:
    _reject_unknown_date_order(text)
    try:
        at, zone_name = _read_date_and_time(text, zone or dt.UTC)
    except ValueError:
        raise NotANumberError(_EXPECTED) from None
    if at.tzinfo:
        return (at - _EPOCH) // _MILLISECOND
    folds = [at.replace(tzinfo=zone, fold=fold) for fold in (0, 1)] if zone else []
    times = [(one - _EPOCH) // _MILLISECOND for one in folds if zone_name.upper() in {"", one.tzname()}]
    if not times:
        example = at.isoformat() + ("+HH:MM" if zone_name else "Z")
        raise ValueError(f"The time zone is ambiguous. Add Z or a UTC offset, as in RFC 3339: {example}.")
    # For a time skipped by daylight saving time, the two folds are in reverse order.
    return max(times) if latest else times[0]


def _reject_unknown_date_order(text: str) -> None:
    if match := re.match(r"[0-9]{1,2}([./-])[0-9]{1,2}\1[0-9]{2,4}", text):
        raise ValueError(f"The order of day and month in {match[0]} is ambiguous. Write a date such as 2026-11-23.")


def _read_date_and_time(text: str, zone: dt.tzinfo) -> tuple[dt.datetime, str]:
    """Return the time, which is naive unless the text has an offset, and any zone abbreviation such as `cet`."""
    match = _DATE_AND_TIME.fullmatch(text)
    if match is None:
        if text and (text in _DAYS or _NAMED_DATE.fullmatch(text)):
            return dt.datetime.combine(_read_date(text, zone), dt.time.min), ""
        return dt.datetime.fromisoformat(text.upper().replace(" ", "+") if "t" in text else text.upper()), ""
    offset = f"{match['sign'] or '+'}{match['offset']}" if match["offset"] else "Z" if match["utc"] else ""
    hour, rest = match["time"].split(":", 1)
    time = dt.time.fromisoformat(f"{hour:0>2}:{rest}{offset}")
    return dt.datetime.combine(_read_date(match["date"] or "", time.tzinfo or zone), time), match["name"] or ""


def _read_date(text: str, zone: dt.tzinfo) -> dt.date:
    today = clock.now().astimezone(zone).date()
    if text in _DAYS:
        return today + dt.timedelta(days=_DAYS[text])
    if named := _NAMED_DATE.fullmatch(text):
        return dt.date(int(named[5] or today.year), _MONTHS.get(named[2] or named[3], 0), int(named[1] or named[4]))
    return dt.date.fromisoformat(re.sub(r"(?<=-)(?=[0-9]\b)", "0", text) if "w" not in text else text.upper())
