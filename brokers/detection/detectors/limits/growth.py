"""Distinguishes a leak's steady growth from a pool that warms up or a client that scales out in steps."""

from bisect import bisect_right
from itertools import pairwise
from typing import Final, NamedTuple

from brokers.core.clock import HOUR_MS, MINUTE_MS

# Periods, and the least growth over each that counts as a leak.
_PERIODS: Final = (
    (4 * MINUTE_MS, 60),
    (6 * MINUTE_MS, 100),
    (9 * MINUTE_MS, 15),
    (12 * MINUTE_MS, 10),
    (HOUR_MS, 30),
    (4 * HOUR_MS, 40),
    (24 * HOUR_MS, 50),
)
# Each part of a period must have at least half of its share of the growth.
_PARTS: Final = 4
_LONGEST_GAP_MS: Final = 5 * MINUTE_MS


class Reading(NamedTuple):
    """A count, which holds until the next reading."""

    at_ms: int
    value: int


def add_reading(history: list[Reading], reading: Reading, unchanged_ms: int) -> list[Reading]:
    """Return the history with a new reading. Older readings are thinned out, so a day takes fewer than 80.

    The previous value held until `unchanged_ms`. The change is spread over a short gap since then, such as a restart.
    """
    if history and history[-1].value == reading.value:
        return history
    if history and (gap_ms := reading.at_ms - unchanged_ms) <= _LONGEST_GAP_MS:
        before = history[-1].value
        steps = round(gap_ms / MINUTE_MS)
        history = history + [
            Reading(unchanged_ms + step * gap_ms // steps, before + step * (reading.value - before) // steps)
            for step in range(1, steps)
        ]
    kept: dict[tuple[int, int], Reading] = {}
    for one in history:
        age_ms = reading.at_ms - one.at_ms
        step_ms = next((period_ms // 20 for period_ms, _ in _PERIODS if age_ms <= period_ms), 0)
        if step_ms:
            kept.setdefault((step_ms, one.at_ms // step_ms), one)
        else:
            kept[0, 0] = one
    return [*kept.values(), reading]


def find_steady_growth(history: list[Reading], now_ms: int) -> Reading | None:
    """Return the start of a period of steady growth that continues at `now_ms`, if there is one."""
    if len(history) <= _PARTS or history[-1].at_ms != now_ms or history[-1].value < history[-2].value:
        return None
    times = [one.at_ms for one in history]
    for period_ms, least in _PERIODS:
        moments = (now_ms - period_ms + part * period_ms // _PARTS for part in range(_PARTS + 1))
        values = [history[max(0, bisect_right(times, at_ms) - 1)].value for at_ms in moments]
        growth = values[-1] - values[0]
        # A large client's ordinary daily swing can exceed the absolute minimum.
        is_large = growth >= max(least, values[0] / 10)
        if is_large and all(after - before >= growth / _PARTS / 2 for before, after in pairwise(values)):
            # The count may have been flat for most of the first part.
            first_rise_ms = times[bisect_right(times, max(times[0], now_ms - period_ms))]
            step_ms = max(MINUTE_MS, period_ms // 20)
            return Reading(max(times[0], now_ms - period_ms, first_rise_ms - step_ms), values[0])
    return None
