"""Recognizes a client that keeps retrying, from counters that RabbitMQ has only for whole nodes."""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from brokers.core.clock import MINUTE_MS

_KEPT_MS: Final = 20 * MINUTE_MS
# A counter reading dates the last message up to this much too late.
_EARLY_MS: Final = 10_000
_FIRST_RETRY_MS: Final = 20_000
_MIN_RETRIES: Final = 3


class _Interval(NamedTuple):
    start_ms: int
    end_ms: int
    events: int


class CounterHistory(msgspec.Struct):
    """The recent increases of a counter."""

    read_ms: int = 0
    by_node: dict[str, int] = {}
    intervals: list[_Interval] = []

    def add_reading(self, by_node: Mapping[str, int], now_ms: int) -> None:
        events = sum(max(0, total - self.by_node.get(node, total)) for node, total in by_node.items())
        intervals = [*self.intervals, _Interval(self.read_ms, now_ms, events)]
        self.intervals = [one for one in intervals if now_ms - _KEPT_MS <= one.start_ms < one.end_ms <= now_ms]
        self.by_node = dict(by_node)
        self.read_ms = now_ms

    def has_risen_since(self, at_ms: int, factor: float) -> bool:
        """Return whether the counter began to rise `factor` times faster at about `at_ms`, and still does."""
        before = [one for one in self.intervals if one.end_ms <= at_ms - _EARLY_MS][-3:]
        after = [one for one in self.intervals if one.end_ms > at_ms - _EARLY_MS]
        first = [one for one in after if one.start_ms < at_ms + _FIRST_RETRY_MS]
        latest = after[len(first) :][-3:]
        if not (before and first and latest):
            return False
        normal = factor * max(_get_rate(before), _get_rate(before[-1:]))
        extra = (_get_rate(after) - normal) * (after[-1].end_ms - after[0].start_ms)
        began_then = max(_get_rate(first), _get_rate(first[-1:])) > normal
        return began_then and _get_rate(latest) > normal and round(extra) >= _MIN_RETRIES


def _get_rate(intervals: Sequence[_Interval]) -> float:
    return sum(one.events for one in intervals) / sum(one.end_ms - one.start_ms for one in intervals)
