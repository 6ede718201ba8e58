"""When each tier of a broker was read last, and how that went: what a poll hands on to the next. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from brokers.collect.answers.costs import CallMeasure
from brokers.collect.pacing.plan import PollPlan
from brokers.collect.pacing.poll_schedule import Tier, due
from brokers.rabbitmq.errors import ErrorKind


class TierReading(msgspec.Struct, frozen=True):
    """The last reading of a tier: when (Unix milliseconds), seconds until it was there, bytes on the wire.

    `every_ms` is how often it is read, `failed` says why the last reading brought nothing, and `timed_out` that it did
    not come in time.
    """

    every_ms: int = 0
    asked_ms: int = 0
    seconds: float = 0.0
    bytes: int = 0
    failed: str = ""
    timed_out: bool = False


class LastReadings(msgspec.Struct, frozen=True):
    """The last reading of each tier, by its name: kept in PollState as JSON.

    `share` is the part of one CPU that polling takes the broker, `channels` how many it had when they were counted.
    """

    tiers: dict[str, TierReading] = {}
    share: float = 0.0
    channels: int = 0

    def of(self, tier: Tier) -> TierReading:
        """Return the last reading of a tier."""
        return self.tiers.get(tier, TierReading())


# Every tick waits for what it asked, so what did not come in time is asked again after so long at the earliest.
_LATE_AGAIN_MS = 60_000


def due_tiers(chosen: PollPlan, last: LastReadings, at_ms: int) -> frozenset[Tier]:
    """Return the tiers that are asked in a tick at a moment; depth always is."""
    depth_ms = chosen.every_ms[Tier.DEPTH]
    tiers = {Tier.DEPTH}
    for tier, every_ms in chosen.every_ms.items():
        before = last.of(tier)
        wait_ms = max(every_ms, _LATE_AGAIN_MS) if before.timed_out else every_ms
        if due(before.asked_ms, wait_ms, depth_ms, at_ms):
            tiers.add(tier)
    return frozenset(tiers)


def after(
    chosen: PollPlan,
    last: LastReadings,
    tiers_read: Collection[Tier],
    measures: Iterable[CallMeasure],
    at_ms: int,
    channels: float,
) -> LastReadings:
    """Return the last readings after a tick in which these tiers were asked. `channels` NaN: not counted in it."""
    calls: dict[str, list[CallMeasure]] = {}
    for call in measures:
        calls.setdefault(call.tier, []).append(call)
    tiers = {
        # Details have the consumers with them.
        str(tier): _read(calls.get(tier) or calls.get(Tier.DETAILS, []), every_ms, at_ms)
        if tier in tiers_read
        else msgspec.structs.replace(last.of(tier), every_ms=every_ms)
        for tier, every_ms in chosen.every_ms.items()
    }
    return LastReadings(tiers, chosen.share, int(channels) if channels >= 0 else last.channels)


def _read(calls: list[CallMeasure], every_ms: int, at_ms: int) -> TierReading:
    return TierReading(
        every_ms,
        at_ms,
        sum(call.seconds for call in calls),
        sum(call.wire_bytes for call in calls),
        next((call.error for call in calls if call.error), ""),
        any(call.kind == ErrorKind.TOO_SLOW for call in calls),
    )


def encode(last: LastReadings) -> bytes:
    """Return the last readings as JSON."""
    return msgspec.json.encode(last)


def decode(stored: bytes | memoryview) -> LastReadings:
    """Return stored readings, none where there are none or they can't be read."""
    try:
        return msgspec.json.decode(bytes(stored), type=LastReadings) if stored else LastReadings()
    except msgspec.MsgspecError:
        return LastReadings()
