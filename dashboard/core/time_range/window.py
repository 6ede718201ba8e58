"""A chart's time window, parsed from and written to URL parameters.

`range=1h` is a rolling window that ends now. `from=…&to=…` (Unix milliseconds) is a fixed window.
"""

import datetime as dt
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from django.utils import timezone

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.core.units.durations import format_rule_duration, parse_duration
from brokers.core.units.times import parse_time_ms

# Each range's label and length in ms (None means all history), by its name in the URL.
RANGES: dict[str, tuple[str, int | None]] = {
    "5m": ("5 min", 300_000),
    "15m": ("15 min", 900_000),
    "1h": ("1 h", HOUR_MS),
    "6h": ("6 h", 6 * HOUR_MS),
    "24h": ("24 h", DAY_MS),
    "7d": ("7 d", 7 * DAY_MS),
    "30d": ("30 d", 30 * DAY_MS),
    "90d": ("90 d", 90 * DAY_MS),
    "1y": ("1 y", 365 * DAY_MS),
    "all": ("All", None),
}
DEFAULT_RANGE = "1h"
RANGE_PARAMS = ("range", "from", "to")
# The maximum points per line. Charts are rarely wider in pixels, and each point requires decoding a snapshot.
MAX_POINTS = 720
_STEPS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 14_400, 21_600, 43_200, 86_400)
SHORTEST_MS = 10_000
# The minimum length of a rolling window, even for a broker that was just added.
_NEWEST_MS = 15_000
LONGEST_MS = 400 * DAY_MS


@dataclass(frozen=True, slots=True)
class Window:
    """A chart's time range, with one point every `step_ms`.

    A range is either fixed or rolling, which means that it moves with the current time. For a rolling range, the
    `range` field holds its name, such as `1h`. Its start is rounded to a multiple of `step_ms`, so that the points keep
    their timestamps as it moves.
    """

    start_ms: int
    end_ms: int
    step_ms: int
    range: str = ""
    # The error message, if the requested window was invalid.
    problem: str = ""
    # For a comparison window, how far it lies before the main window.
    shift_ms: int = 0
    # The full length of the range, which the window grows to as history accumulates.
    span_ms: int = field(default=0, compare=False)

    @property
    def is_rolling(self) -> bool:
        """Whether the window moves with the current time."""
        return bool(self.range)

    @property
    def rounded_window(self) -> Window:
        """A copy of this time range, rounded outward to multiples of `step_ms`.

        The rounding gives overlapping ranges the same timestamps. The end of a rolling range is not rounded.
        """
        start_ms = self.start_ms // self.step_ms * self.step_ms
        end_ms = self.end_ms if self.is_rolling else (self.end_ms // self.step_ms + 1) * self.step_ms - 1
        return replace(self, start_ms=start_ms, end_ms=end_ms)

    @property
    def query(self) -> dict[str, str]:
        """The window as URL parameters."""
        return {"range": self.range} if self.range else {"from": str(self.start_ms), "to": str(self.end_ms)}


def parse_window(params: Mapping[str, str], now_ms: int, oldest_ms: int | None, least_ms: int = 0) -> Window:
    """Parse a chart's time range from URL parameters.

    If they are invalid, return the default range with an error message in its `problem` field.

    - `oldest_ms`: the time of the oldest stored data, or None if there is no data.
    - `least_ms`: the minimum interval between chart points.
    """
    if "from" in params or "to" in params:
        start, end = _parse_timestamp(params.get("from", "")), _parse_timestamp(params.get("to", ""), latest=True)
        problem = "Invalid time range in the URL. Showing the last hour."
        if start is not None and end is not None and end <= start:
            problem = "The time range ends before it starts. Showing the last hour."
        elif start is not None and start >= now_ms:
            problem = "The time range is in the future. Showing the last hour."
        elif start is not None and end is not None:
            return build_fixed_window(start, end, now_ms, least_ms)
        return build_rolling_window(DEFAULT_RANGE, now_ms, oldest_ms, problem, least_ms)
    name = normalize_range(params.get("range", DEFAULT_RANGE))
    if not name:
        return build_rolling_window(
            DEFAULT_RANGE, now_ms, oldest_ms, "Unknown time range. Showing the last hour.", least_ms
        )
    return build_rolling_window(name, now_ms, oldest_ms, least_ms=least_ms)


def normalize_range(text: str) -> str:
    """Return the name of a rolling range, such as `24h` for `1 day`, or "" if the text isn't one."""
    if text in RANGES:
        return text
    try:
        span_ms = round(parse_duration(text, "ms")) * 1000
    except ValueError:
        return ""
    if not (text[-1].isalpha() and SHORTEST_MS <= span_ms <= LONGEST_MS):
        return ""
    return next(
        (name for name, (_, preset_ms) in RANGES.items() if preset_ms == span_ms), format_rule_duration(span_ms)
    )


def get_range(name: str) -> tuple[str, int | None]:
    """Return the label and the length in milliseconds of a normalized range."""
    return RANGES.get(name) or (name, round(parse_duration(name) * 1000))


def build_rolling_window(name: str, now_ms: int, oldest_ms: int | None, problem: str = "", least_ms: int = 0) -> Window:
    """Return a window that ends now. It is shortened if the stored history doesn't go back that far."""
    span = get_range(name)[1]
    stored = now_ms - oldest_ms if oldest_ms is not None else 0
    if span is None:
        span = min(max(stored, RANGES["5m"][1] or 0), LONGEST_MS)
    step = choose_step_ms(span, least_ms)
    length = min(span, max(stored, _NEWEST_MS)) if stored else span
    return Window((now_ms - length) // step * step, now_ms, step, name, problem, span_ms=span)


def build_fixed_window(start_ms: int, end_ms: int, now_ms: int, least_ms: int = 0) -> Window:
    """Return a fixed window that is at least 10 s long and does not extend into the future."""
    end = max(min(end_ms, now_ms), SHORTEST_MS)
    start = max(min(start_ms, end - SHORTEST_MS), end - LONGEST_MS)
    return Window(start, end, choose_step_ms(end - start, least_ms))


def shift_window(window: Window, shift_ms: int) -> Window:
    """Return the window moved `shift_ms` into the past."""
    return replace(
        window, start_ms=window.start_ms - shift_ms, end_ms=window.end_ms - shift_ms, shift_ms=shift_ms, problem=""
    )


def choose_step_ms(span_ms: int, least_ms: int = 0) -> int:
    """Return the shortest round interval, such as 5 s, of at least `least_ms` that gives at most MAX_POINTS points."""
    for step in _STEPS_S:
        if span_ms <= step * 1000 * MAX_POINTS and step * 1000 >= least_ms:
            return step * 1000
    return -(-span_ms // MAX_POINTS)


def parse_url_time_ms(text: str, zone: dt.tzinfo | None = None, *, latest: bool = False) -> int:
    """Parse a time in a page's URL or form. Links contain Unix milliseconds, but ten digits are Unix seconds."""
    if re.fullmatch(r"[0-9]{1,16}", text) and len(text) != 10:
        return int(text)
    return parse_time_ms(text, zone, latest=latest)


def _parse_timestamp(text: str, *, latest: bool = False) -> int | None:
    try:
        return parse_url_time_ms(text, timezone.get_current_timezone(), latest=latest)
    except ValueError:
        return None
