"""Tracks when each group of metrics was last fetched from a broker, and with what result."""

from collections.abc import Collection, Iterable

import msgspec

from brokers.core.decoders import decode_stored_json
from brokers.polling.pacing.plan import PollPlan
from brokers.polling.pacing.poll_schedule import Tier, is_metric_group_due
from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.errors import ErrorKind


class MetricGroupFetch(msgspec.Struct, frozen=True):
    """The time, duration and size of the last fetch of one group of metrics.

    Times are Unix milliseconds. `every_ms` is the group's poll interval. `failed` is the error message, if any.
    """

    every_ms: int = 0
    asked_ms: int = 0
    seconds: float = 0.0
    bytes: int = 0
    failed: str = ""
    timed_out: bool = False


class LastFetches(msgspec.Struct, frozen=True):
    """Records when each group of metrics was last fetched. Stored as JSON in PollState.

    - `share`: the estimated CPU load that polling puts on the broker, as a fraction of one core.
    - `channels`: the last known number of channels on the broker.
    """

    tiers: dict[str, MetricGroupFetch] = {}
    share: float = 0.0
    channels: int = 0

    def get_last_fetch(self, tier: Tier) -> MetricGroupFetch:
        return self.tiers.get(tier, MetricGroupFetch())


# The minimum delay before retrying a tier that timed out, because a poll waits for all its requests.
_LATE_AGAIN_MS = 60_000


def find_due_metric_groups(chosen: PollPlan, last: LastFetches, at_ms: int) -> frozenset[Tier]:
    """Return the groups of metrics to fetch in a poll at `at_ms`. Queue depths are always included."""
    depth_ms = chosen.every_ms[Tier.DEPTH]
    tiers = {Tier.DEPTH}
    for tier, every_ms in chosen.every_ms.items():
        before = last.get_last_fetch(tier)
        wait_ms = max(every_ms, _LATE_AGAIN_MS) if before.timed_out else every_ms
        if is_metric_group_due(before.asked_ms, wait_ms, depth_ms, at_ms):
            tiers.add(tier)
    return frozenset(tiers)


def update_last_fetches(
    chosen: PollPlan,
    last: LastFetches,
    tiers_read: Collection[Tier],
    measures: Iterable[RequestCost],
    at_ms: int,
    channels: float,
) -> LastFetches:
    """Return a copy of `last` with this poll's fetches. If the count `channels` is NaN, the previous one is kept."""
    calls: dict[str, list[RequestCost]] = {}
    for call in measures:
        calls.setdefault(call.tier, []).append(call)
    tiers = {
        # The details tier includes the consumers tier.
        str(tier): _summarize_requests(calls.get(tier) or calls.get(Tier.DETAILS, []), every_ms, at_ms)
        if tier in tiers_read
        else msgspec.structs.replace(last.get_last_fetch(tier), every_ms=every_ms)
        for tier, every_ms in chosen.every_ms.items()
    }
    return LastFetches(tiers, chosen.share, int(channels) if channels >= 0 else last.channels)


def _summarize_requests(calls: list[RequestCost], every_ms: int, at_ms: int) -> MetricGroupFetch:
    return MetricGroupFetch(
        every_ms,
        at_ms,
        sum(call.seconds for call in calls),
        sum(call.wire_bytes for call in calls),
        next((call.error for call in calls if call.error), ""),
        any(call.kind == ErrorKind.TOO_SLOW for call in calls),
    )


def decode_last_fetches(stored: bytes | memoryview) -> LastFetches:
    return decode_stored_json(stored, LastFetches) or LastFetches()
