"""Detects queues whose counters are incomplete because clients use a protocol other than AMQP 0-9-1.

RabbitMQ counts AMQP 1.0, MQTT (since 3.12), STOMP (since 4.4) and stream protocol traffic per node, but not per queue.
Warren reports the rates of the affected queues as unknown instead of zero.

Detection is based on the per-node counters and on the protocols that each queue's consumers use.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntFlag

import numpy as np

from brokers.core.arrays import Flags, Floats, Slots, fmax, maximum
from brokers.metrics.series.current import build_reorder_function

UNCOUNTED = "uncounted"
UNCOUNTED_TRAFFIC = "AMQP 1.0, MQTT and (from 4.4) STOMP traffic"


class MissedTraffic(IntFlag):
    """Flags for whether a queue's counters miss incoming messages, outgoing messages or both."""

    ENTERING = 1
    LEAVING = 2


# The queue counters affected by each flag.
COUNTERS: Mapping[MissedTraffic, tuple[str, ...]] = {
    MissedTraffic.ENTERING: ("published",),
    MissedTraffic.LEAVING: ("delivered", "acknowledged", "redelivered"),
}


@dataclass(frozen=True, slots=True)
class OtherProtocolCounts:
    """Cluster-wide message counts for protocols other than AMQP 0-9-1. Unknown counts are NaN.

    - `entered` counts published messages, except those published with the stream protocol.
    - `left` counts deliveries from queues.
    - `read` counts deliveries from streams.
    """

    entered: float = np.nan
    left: float = np.nan
    read: float = np.nan


# A protocol with no traffic for this long is considered unused.
LATELY_MS = 600_000
# For this long after a process starts, any protocol that was ever used is considered active.
SURE_MS = 60_000
# Consumers that left this recently may still have consumed messages since the previous poll.
_GONE_MS = 60_000
# The minimum time between retained protocol counter readings.
_APART_MS = 30_000
# Uncounted inflow of at least this many messages and this fraction of the total can't be explained by timing.
_LEAST, _SHARE = 3.0, 0.05
_READINGS = 4
_START = {
    "consumers": np.nan,
    "delivered": np.nan,
    # When deliveries were last counted, and when some consumers last may have been uncounted.
    "counted_ms": -np.inf,
    "other_ms": -np.inf,
    "readings": 0.0,
    # For streams: the total number of messages appended, and the depth at that time.
    **dict.fromkeys(("appended", "held"), np.nan),
    # Total and uncounted inflow at two checkpoints. The second replaces the first every half window.
    **dict.fromkeys(("entered_then", "extra_then", "entered_next", "extra_next", "next_ms"), np.nan),
}


@dataclass(slots=True)
class ProtocolHistory:
    """A broker's recent message counts per protocol, used to detect queues with incomplete counters."""

    protocols: deque[tuple[int, OtherProtocolCounts]] = field(default_factory=deque)
    slots: Slots = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    columns: dict[str, Floats] = field(default_factory=lambda: {name: np.empty(0) for name in _START})

    def set_tracked_queues(self, slots: Slots) -> None:
        """Start tracking the given queues, and forget all others."""
        if slots is self.slots or np.array_equal(slots, self.slots):
            return
        align = build_reorder_function(self.slots, slots)
        self.columns = {name: align(self.columns[name], start) for name, start in _START.items()}
        self.slots = slots

    def record_counts(self, at_ms: int, counts: OtherProtocolCounts) -> None:
        """Record the current per-protocol message counts, unless any of them is unknown."""
        kept = self.protocols
        if np.isnan([counts.entered, counts.left, counts.read]).any():
            return
        if len(kept) > 1 and kept[-1][0] - kept[-2][0] < _APART_MS:
            kept.pop()
        kept.append((at_ms, counts))
        while len(kept) > 2 and kept[1][0] <= at_ms - LATELY_MS:
            kept.popleft()

    def has_recent_traffic(self, name: str) -> bool | None:
        """Return whether the protocol counter `name` changed recently, or None if that is unknown."""
        if not self.protocols:
            return None
        (first_ms, first), (last_ms, last) = self.protocols[0], self.protocols[-1]
        before, now = getattr(first, name), getattr(last, name)
        return bool(now != before or (now > 0 and last_ms - first_ms < SURE_MS))

    def compute_rate(self, name: str) -> float:
        """Return a counter's recent increase per second. With one sample, it is infinite for a nonzero counter."""
        if len(self.protocols) < 2:
            return np.inf if self.has_recent_traffic(name) else 0.0
        (first_ms, first), (last_ms, last) = self.protocols[0], self.protocols[-1]
        return max(0.0, float(getattr(last, name) - getattr(first, name))) / (last_ms - first_ms) * 1000.0


@dataclass(frozen=True, slots=True)
class QueueConsumers:
    """Information about the consumers of every queue in one poll. Unknown numbers are NaN.

    `counted` marks the queues whose consumers all use AMQP 0-9-1. `other` marks the queues that have a consumer using
    another protocol. If a queue has neither mark, its consumers' protocols are unknown.
    """

    at_ms: int
    slots: Slots
    consumers: Floats
    delivered: Floats
    counted: Flags
    other: Flags
    streams: Flags


def find_queues_with_incomplete_outflow_counters(watch: ProtocolHistory, queues: QueueConsumers) -> Flags:
    """Return a mask of the queues whose counters may miss outgoing messages."""
    watch.set_tracked_queues(queues.slots)
    columns, at_ms = watch.columns, queues.at_ms
    consumers = np.where(np.isnan(queues.consumers), columns["consumers"], queues.consumers)
    took = queues.delivered > columns["delivered"]
    counted_ms = np.where(took, float(at_ms), columns["counted_ms"])
    some = consumers > 0
    # Consumers with an unknown protocol are trusted if their deliveries were recently counted.
    untold = ~queues.counted & ~queues.other & (at_ms - counted_ms > LATELY_MS)
    suspected = some & (queues.other | untold)
    other_ms = np.where(suspected, float(at_ms), columns["other_ms"])
    suspected |= ~some & (at_ms - other_ms <= _GONE_MS)
    delivered = np.where(np.isnan(queues.delivered), columns["delivered"], queues.delivered)
    columns |= {"consumers": consumers, "delivered": delivered, "counted_ms": counted_ms, "other_ms": other_ms}
    # Without per-protocol counters, rely on the consumers' known protocols.
    certain = some & queues.other
    by_kind = (
        _select_queues_with_incomplete_counters(watch.has_recent_traffic(name), suspected, certain)
        for name in ("read", "left")
    )
    return np.where(queues.streams, *by_kind)


def _select_queues_with_incomplete_counters(moves: bool | None, suspected: Flags, certain: Flags) -> Flags:
    return certain if moves is None else suspected & moves


@dataclass(frozen=True, slots=True)
class InflowEstimates:
    """Estimates of how many messages have entered each queue.

    - `entered` is the total number of messages.
    - `extra` is how many of those RabbitMQ's counters missed.
    - `flows` is the number of publishes and acks that RabbitMQ counts in one statistics interval.
    """

    entered: Floats
    extra: Floats
    flows: Floats


def find_queues_with_incomplete_publish_counters(
    watch: ProtocolHistory, queues: QueueConsumers, left: Flags, came: InflowEstimates
) -> Flags:
    """Return a mask of the queues whose publish counters may omit messages from protocols other than AMQP 0-9-1.

    A queue is flagged if it grew by more than its counters explain. `left` marks the queues whose outflow is unknown.
    Their growth can't be checked, so they are flagged as a precaution. Streams are never flagged.
    """
    watch.set_tracked_queues(queues.slots)
    columns, at_ms = watch.columns, queues.at_ms
    entered, extra = came.entered, came.extra
    anew = np.isnan(columns["next_ms"]) | left | (entered < columns["entered_then"]) | (extra < columns["extra_then"])
    turn = ~anew & (at_ms - columns["next_ms"] > LATELY_MS / 2)
    for name, now in (("entered", entered), ("extra", extra)):
        then, following = columns[f"{name}_then"], columns[f"{name}_next"]
        columns[f"{name}_then"] = np.where(anew, now, np.where(turn, following, then))
        columns[f"{name}_next"] = np.where(anew | turn, now, following)
    columns["next_ms"] = np.where(anew | turn, float(at_ms), columns["next_ms"])
    columns["readings"] = columns["readings"] + 1.0
    moves = watch.has_recent_traffic("entered")
    if not moves:
        # Without per-protocol counters, the inflow is as uncertain as the outflow.
        return left & ~queues.streams & (moves is None)
    uncounted = extra - columns["extra_then"]
    # Allow for a late depth report.
    evident = (uncounted >= _LEAST + 2 * came.flows) & (uncounted > _SHARE * (entered - columns["entered_then"]))
    # A queue can't be considered fully counted after only a few readings.
    suspected: Flags = (left | evident | (columns["readings"] <= _READINGS)) & ~queues.streams
    return suspected


def estimate_stream_publish_counts(
    watch: ProtocolHistory, slots: Slots, depth: Floats, counted: Floats, before: tuple[Floats, Floats]
) -> Floats:
    """Estimate how many messages have been published to each stream, from how much the stream has grown.

    The estimate is too low if the retention policy removed messages since the previous poll.

    - `counted` is RabbitMQ's own publish counter, from which the first estimate starts.
    - `before` holds each stream's publish count and depth in the previous snapshot, or NaN if unknown.
    """
    watch.set_tracked_queues(slots)
    columns = watch.columns
    untold = np.isnan(before[0] + before[1])
    since, then = np.where(untold, columns["appended"], before[0]), np.where(untold, columns["held"], before[1])
    growth = maximum(depth - then, 0.0)
    first_totals = fmax(counted, depth)
    totals = np.where(np.isnan(since), first_totals, since + growth)
    is_known = ~np.isnan(totals + depth)
    columns |= {
        "appended": np.where(is_known, totals, columns["appended"]),
        "held": np.where(is_known, depth, columns["held"]),
    }
    return totals
