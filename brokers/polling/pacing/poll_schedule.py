"""Computes how often each group of metrics is fetched from a broker.

Intervals depend on the broker's settings and its number of objects. Response times are ignored, because they mostly
reflect how busy the machines are. For the cost of each request, see "Polling" in benchmarks/README.md.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.errors import ErrorKind
from brokers.registry.settings import SHARE


class Tier(StrEnum):
    """A group of requests with its own poll interval."""

    DEPTH = "depth"  # messages in each queue, fetched in every poll
    COUNTERS = "counters"  # broker and node counters and, since 4.0, queue and exchange counters
    CONSUMERS = "consumers"  # consumer count of each queue
    DETAILS = "details"  # capacity, bytes, memory and oldest message timestamp of each queue
    CHANNELS = "channels"  # unconfirmed messages and prefetch of each channel, and stream consumers
    LISTS = "lists"  # queue and exchange counters from the management API's lists


@dataclass(frozen=True, slots=True)
class IntervalRule:
    """Defines how a poll interval grows with the number of queues or other objects.

    - `per_1000_s`: the interval in seconds per 1,000 objects.
    - `shortest_s`, `longest_s`: the limits of the interval.
    - `cost_us`: the broker's CPU time per object on a 2 GHz core, in microseconds. It determines the displayed load,
      but no interval. The benchmark `watching_cost` checks it.
    """

    per_1000_s: float
    cost_us: float
    shortest_s: int = 0
    longest_s: int = 300


_PACES: Mapping[Tier, IntervalRule] = {
    Tier.DEPTH: IntervalRule(1, 11, longest_s=60),
    Tier.COUNTERS: IntervalRule(6, 16),
    Tier.CONSUMERS: IntervalRule(6, 24),
    Tier.DETAILS: IntervalRule(40, 95, longest_s=600),
    Tier.CHANNELS: IntervalRule(6, 25),
    Tier.LISTS: IntervalRule(12, 300),
}
# Without Prometheus, depths come from the management API's queue list.
_LISTED_DEPTH = IntervalRule(2.5, 300)
_DEFINITIONS = IntervalRule(30, 115, shortest_s=60, longest_s=600)
# The shorter interval used after a poll detects a change. It limits refreshes if queues change constantly.
_CHANGED_DEFINITIONS = IntervalRule(6, 115, longest_s=600)
# What a group of metrics costs on an empty broker, including its share of the node metrics.
_FIXED_COST_US = 3_000
# The upper limit for any interval, however small the budget is.
LONGEST_MS = 600_000
# The maximum retry delay after a timeout.
RETRY_LONGEST_MS = 30_000
# Errors from requests that loaded the broker even though they failed.
_BUSY = frozenset({ErrorKind.TOO_SLOW, ErrorKind.TOO_LARGE, ErrorKind.TRUNCATED})
# The bandwidth of compressed responses at the default intervals, in kB/s, regardless of broker size.
_TABLE_KB_S = 50


def compute_poll_interval_multiplier(budget_percent: float, budget_kb_s: int) -> float:
    """Return the factor to multiply poll intervals by, which is 1 with the default budgets."""
    return max(100 * SHARE / budget_percent, _TABLE_KB_S / budget_kb_s)


@dataclass(frozen=True, slots=True)
class PollSchedule:
    """A broker's polling intervals. `share` is their estimated CPU load on the broker, as a fraction of one core."""

    every_ms: Mapping[Tier, int]
    definitions_every_ms: int
    share: float


def build_schedule(
    tiers: Collection[Tier],
    objects: int,
    asked_ms: int,
    factor: float = 1.0,
    *,
    channels: int = 0,
    depth_by_list: bool = False,
) -> PollSchedule:
    """Compute how often to fetch each group of metrics. Larger brokers are polled less often.

    - `objects`: the queue count or the exchange count, whichever is larger.
    - `asked_ms`: the configured poll interval, which is the minimum for every group.
    - `factor`: a multiplier that keeps polling within its CPU and bandwidth limits.
    """
    paces = {tier: _LISTED_DEPTH if depth_by_list and tier is Tier.DEPTH else _PACES[tier] for tier in tiers}
    sizes = {tier: channels if tier is Tier.CHANNELS else objects for tier in tiers}
    depth_ms = max(asked_ms, _scale_interval_ms(paces[Tier.DEPTH], objects, factor))
    every = {
        tier: max(1, _scale_interval_ms(pace, sizes[tier], factor) // depth_ms) * depth_ms
        for tier, pace in paces.items()
    }
    definitions_ms = compute_definitions_interval_ms(objects, factor)
    costs = [(_FIXED_COST_US + sizes[tier] * paces[tier].cost_us, every[tier]) for tier in tiers]
    costs.append((objects * _DEFINITIONS.cost_us, definitions_ms))
    return PollSchedule(every, definitions_ms, sum(cost_us / 1000 / every_ms for cost_us, every_ms in costs))


def compute_definitions_interval_ms(objects: int, factor: float = 1.0, *, changed: bool = False) -> int:
    """The interval between refreshes is shorter if the definitions have recently `changed`."""
    return _scale_interval_ms(_CHANGED_DEFINITIONS if changed else _DEFINITIONS, objects, factor)


def is_metric_group_due(asked_ms: int, every_ms: int, depth_ms: int, at_ms: int) -> bool:
    """Return whether a group of metrics should be fetched in the poll at `at_ms`.

    The group is due `every_ms` after its last fetch at `asked_ms`. Polls run only every `depth_ms`, so the due time is
    rounded to the nearest poll.
    """
    # A time in the future means that the clock was ahead.
    return every_ms <= depth_ms or not 0 <= at_ms - asked_ms < every_ms - depth_ms // 2


def compute_retry_delay_ms(every_ms: int, failures: int, error_kind: str) -> int:
    """Return the delay from the start of one poll to the next, backing off if the broker is overloaded."""
    if not failures or error_kind not in _BUSY:
        return every_ms
    return max(every_ms, min(RETRY_LONGEST_MS, every_ms * (1 << min(failures, 10))))


def _scale_interval_ms(pace: IntervalRule, objects: int, factor: float) -> int:
    seconds = factor * min(pace.longest_s, objects / 1000 * pace.per_1000_s)
    return min(LONGEST_MS, 1000 * max(pace.shortest_s, round(seconds)))
