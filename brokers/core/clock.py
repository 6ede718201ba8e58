"""The current time, and time units.

All code reads the time and sleeps through this module, so that a test can advance the clock instead of waiting. The
exceptions are `asyncio.sleep`, and timers such as `time.perf_counter` that measure what something really cost.
"""

import datetime as dt
import time
from typing import Final, Protocol

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
WEEK_MS: Final = 7 * DAY_MS


class TimeSource(Protocol):
    """The part of the `time` module that a test clock replaces."""

    def time_ns(self) -> int: ...
    def monotonic(self) -> float: ...
    def sleep(self, seconds: float, /) -> None: ...


source: TimeSource = time


def now_ms() -> int:
    """Return the Unix time in milliseconds."""
    return source.time_ns() // 1_000_000


def now_s() -> float:
    """Return the Unix time in seconds."""
    return source.time_ns() / 1_000_000_000


def now() -> dt.datetime:
    """Return the date and time in UTC."""
    return dt.datetime.fromtimestamp(now_s(), dt.UTC)


def monotonic() -> float:
    """Return seconds on a clock that is never set back. Use it for deadlines and intervals."""
    return source.monotonic()


def sleep(seconds: float) -> None:
    source.sleep(seconds)
