"""A time range as the time picker shows it, and as lists of events are filtered by it."""

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass

from django.utils import timezone

from brokers.core import clock
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.core.units.numbers import NotANumberError
from brokers.core.units.times import parse_date
from dashboard.core.time_range.window import get_range, normalize_range, parse_url_time_ms

REVERSED = "The time range ends before it starts."
_LATEST_MS = int(dt.datetime(2200, 1, 2, tzinfo=dt.UTC).timestamp()) * 1000
_UNITS = (("year", 365 * DAY_MS), ("day", DAY_MS), ("hour", HOUR_MS), ("minute", MINUTE_MS), ("second", 1000))


@dataclass(frozen=True, slots=True)
class Period:
    """A time range in Unix milliseconds. Unlike a chart's `Window`, it can be open at either end.

    `range` names a live range, such as `1h`. `problem` is the error message if the requested range was invalid.
    """

    start_ms: int | None = None
    end_ms: int | None = None
    range: str = ""
    problem: str = ""

    @property
    def is_limited(self) -> bool:
        return self.start_ms is not None or self.end_ms is not None

    @property
    def is_fixed(self) -> bool:
        """Whether the period ends at a fixed time, so that new data doesn't appear."""
        return not self.range and self.end_ms is not None

    @property
    def query(self) -> dict[str, str]:
        """The period as URL parameters."""
        if self.range:
            return {"range": self.range}
        return {name: str(at) for name, at in (("from", self.start_ms), ("to", self.end_ms)) if at is not None}

    @property
    def label(self) -> str:
        """The period in the active time zone, such as `Last 6 hours` or `23 Nov 03:00 to 04:30`."""
        if self.range or not self.is_limited:
            return format_range_name(self.range or "all")
        times = [_to_local(at) for at in (self.start_ms, self.end_ms) if at is not None]
        first, last = times[0], times[-1]
        day = "%b" if first.year == last.year == _to_local(clock.now_ms()).year else "%b %Y"
        time = "%H:%M:%S" if 0 < last.timestamp() - first.timestamp() < 600 else "%H:%M"
        if any(map(_is_ambiguous, times)):
            time += " %Z"
        text = f"{first.day} {first:{day} {time}}"
        if len(times) == 1:
            return f"{'Since' if self.end_ms is None else 'Until'} {text}"
        end_day = "" if first.date() == last.date() else f"{last.day} {last:{day}} "
        return f"{text} to {end_day}{last:{time}}"

    @property
    def field_values(self) -> dict[str, str]:
        """The text of the picker's From and To fields, which parses back to this period."""
        if self.range:
            return {"from": "" if self.range == "all" else f"now-{self.range}", "to": "now"}
        return {"from": _format_field(self.start_ms), "to": _format_field(self.end_ms)}


def format_range_name(name: str) -> str:
    """Return the label of a live range, such as `Last 90 minutes` for `1h30m`."""
    span_ms = get_range(name)[1]
    if span_ms is None:
        return "All time"
    if span_ms == DAY_MS:
        return "Last 24 hours"
    unit, count = next((unit, span_ms // size) for unit, size in _UNITS if span_ms % size == 0)
    return f"Last {unit}" if count == 1 else f"Last {count:,} {unit}s"


def parse_period(params: Mapping[str, str], now_ms: int) -> Period:
    """Parse an event list's time range. A missing or invalid range means all time, so that nothing is hidden."""
    start = params.get("from", "")
    end = params.get("to", "")
    if start or end:
        try:
            start_ms, end_ms = parse_boundary_ms(start), parse_boundary_ms(end, is_end=True)
        except ValueError as error:
            return Period(problem=f"Invalid time range. {error} Showing all time.")
        if start_ms is not None and end_ms is not None and end_ms <= start_ms:
            return Period(problem=f"{REVERSED} Showing all time.")
        return Period(start_ms, end_ms)
    name = normalize_range(params.get("range") or "all")
    if not name:
        return Period(problem="Unknown time range. Showing all time.")
    span_ms = get_range(name)[1]
    return Period(None if span_ms is None else now_ms - span_ms, range=name)


def parse_boundary_ms(text: str, *, is_end: bool = False) -> int | None:
    """Parse the start or end of a period in the active time zone. An end without a time includes that whole day.

    Return None for empty text. Raise ValueError with a message for the user if the text is invalid.
    """
    if not text:
        return None
    zone = timezone.get_current_timezone()
    try:
        day = parse_date(text, zone) if not text.isdigit() or len(text) == len("YYYYMMDD") else None
    except ValueError:
        day = None
    try:
        if day and 1970 <= day.year < 2200:
            midnight = dt.datetime.combine(day + dt.timedelta(days=is_end), dt.time.min, zone)
            return max(0, int(midnight.timestamp()) * 1000)
        at_ms = parse_url_time_ms(text, zone, latest=is_end)
    except NotANumberError:
        raise ValueError("Enter a date and time such as 2026-11-23 14:30, or now-2h.") from None
    if at_ms > _LATEST_MS:
        raise ValueError("The time must be between 1970 and 2199.")
    return at_ms


def _to_local(at_ms: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(at_ms // 1000, timezone.get_current_timezone())


def _is_ambiguous(at: dt.datetime) -> bool:
    """Return whether this local time occurs twice because daylight saving time ends."""
    return at.replace(fold=0).utcoffset() != at.replace(fold=1).utcoffset()


def _format_field(at_ms: int | None) -> str:
    if at_ms is None:
        return ""
    at = _to_local(at_ms)
    return (at if _is_ambiguous(at) else at.replace(tzinfo=None)).isoformat(" ")
