"""Reads signs of refused clients from the broker's totals, because RabbitMQ has no counter for refusals."""

import math
from collections.abc import Sequence
from itertools import accumulate, takewhile
from typing import Final

from brokers.core.clock import MINUTE_MS
from brokers.detection.detectors.limits.state import Resource, Totals
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind

_KEPT_MS: Final = 10 * MINUTE_MS
_PINNED_MS: Final = 90_000
# Limits are round numbers, and counts rarely stay on one by chance.
_ROUND: Final = 50
_COUNTERS: Final = ("connections_opened", "connections_closed", "channels_closed")


def add_totals(history: Sequence[Totals], snapshot: LatestSnapshot, now_ms: int) -> list[Totals]:
    table = snapshot.table(Kind.BROKER)
    gauges = [table.get_value(0, name) for name in ("connections", "channels", "queues")]
    counters = [float(next(iter(snapshot.get_last_counter_values(Kind.BROKER, name)), math.nan)) for name in _COUNTERS]
    now = Totals(now_ms, *gauges, *counters)
    recent = [one for one in history if 0 < now_ms - one.at_ms < _KEPT_MS]
    return [now] if any(_has_restarted(one, now) for one in recent) else [*recent, now]


def _has_restarted(before: Totals, now: Totals) -> bool:
    """The totals restart when their source changes."""
    return any(getattr(now, name) < getattr(before, name) for name in _COUNTERS)


def are_clients_failing(history: Sequence[Totals], resource: Resource, since_ms: int) -> bool:
    """Return whether the sign of a refusal has appeared in at least two checks since `since_ms`."""
    signs = [_count_signs(one, resource) for one in history if one.at_ms >= since_ms]
    signs = [sign for sign in signs if not math.isnan(sign)]
    # Counters lag behind gauges, so a burst of connections briefly looks like many refusals.
    lowest = signs.index(min(signs)) if signs else 0
    return len(set(accumulate(signs[lowest:], max))) > 2


def find_ceiling(history: Sequence[Totals], resource: Resource) -> int | None:
    """Return the round number that a total rose to and is stuck at, if clients began to fail just then."""
    ceiling = getattr(history[-1], resource)
    if not ceiling or ceiling % _ROUND or any(getattr(one, resource) > ceiling for one in history):
        return None
    length = len(list(takewhile(lambda one: getattr(one, resource) == ceiling, reversed(history))))
    before = history[:-length]
    pinned = history[-length:]
    if len(before) < 2 or pinned[-1].at_ms - pinned[0].at_ms < _PINNED_MS:
        return None
    has_begun = _compute_sign_rate(pinned, resource) > 1.5 * _compute_sign_rate(before, resource)
    return int(ceiling) if has_begun and are_clients_failing(pinned, resource, 0) else None


def _count_signs(totals: Totals, resource: Resource) -> float:
    if resource is Resource.CONNECTIONS:
        # A refused connection is counted as closed, but not as opened.
        return totals.connections_closed - totals.connections_opened + totals.connections
    # RabbitMQ refuses a channel by closing its connection, and a queue by closing the channel.
    return totals.connections_closed if resource is Resource.CHANNELS else totals.channels_closed


def _compute_sign_rate(history: Sequence[Totals], resource: Resource) -> float:
    signs = _count_signs(history[-1], resource) - _count_signs(history[0], resource)
    return signs / (history[-1].at_ms - history[0].at_ms)
