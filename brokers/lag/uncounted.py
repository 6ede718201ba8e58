"""Which queues have messages that RabbitMQ leaves out of their counters. Pure.

RabbitMQ counts by queue what AMQP 0-9-1 channels do. What clients of AMQP 1.0, MQTT (since 3.12) and the stream
protocol send and take is counted by node alone [measured on 4.3]. So a counter that stands still may mean nothing, and
such a counter is *unknown* here, never zero. Two things tell where that is so: the nodes' counts by protocol, since a
broker that only AMQP 0-9-1 clients use is counted whole, and who consumes each queue, which the definitions have.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntFlag

import numpy as np
from numpy.typing import NDArray

from brokers.series.current import aligner

Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]
Slots = NDArray[np.uint32]

UNCOUNTED = "uncounted"


class Uncounted(IntFlag):
    """What a queue's counters leave out, as it is stored."""

    ENTERING = 1
    LEAVING = 2


# The counters of a queue that leave something out.
COUNTERS: Mapping[Uncounted, tuple[str, ...]] = {
    Uncounted.ENTERING: ("published",),
    Uncounted.LEAVING: ("delivered", "acknowledged", "redelivered"),
}


@dataclass(frozen=True, slots=True)
class ByProtocol:
    """What all nodes together counted of messages by other protocols than AMQP 0-9-1, NaN where it was not told.

    `entered`: received, without those of the stream protocol, which enter streams alone. `left`: delivered from queues.
    `read`: delivered from streams.
    """

    entered: float = np.nan
    left: float = np.nan
    read: float = np.nan


# A protocol that moved no message for so long is not in use.
LATELY_MS = 600_000
# A process that has only just begun takes a protocol that was ever used for one that is in use, for so long.
SURE_MS = 60_000
# Consumers that left may have taken messages since the tick before.
_GONE_MS = 60_000
# Readings of the counts by protocol are kept so far apart.
_APART_MS = 30_000
# From so many messages on, and so large a share of all that entered, what is not counted is no matter of the beat.
_LEAST, _SHARE = 3.0, 0.05
_READINGS = 4
_START = {
    "consumers": np.nan,
    "delivered": np.nan,
    # When what its consumers took was counted last, and when some of them may not have been counted.
    "counted_ms": -np.inf,
    "other_ms": -np.inf,
    "readings": 0.0,
    # Of a stream: messages ever appended, and what it held then.
    **dict.fromkeys(("appended", "held"), np.nan),
    # What entered in all, and of that uncounted, at two moments: the second becomes the first after half the time.
    **dict.fromkeys(("entered_then", "extra_then", "entered_next", "extra_next", "next_ms"), np.nan),
}


@dataclass(slots=True)
class ProtocolWatch:
    """What is remembered of one broker: counts by protocol, and of the queues in `slots` what they counted."""

    protocols: deque[tuple[int, ByProtocol]] = field(default_factory=deque)
    slots: Slots = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    columns: dict[str, Floats] = field(default_factory=lambda: {name: np.empty(0) for name in _START})

    def align(self, slots: Slots) -> None:
        """Take these queues from now on; what is remembered of others is dropped."""
        if slots is self.slots or np.array_equal(slots, self.slots):
            return
        align = aligner(self.slots, slots)
        self.columns = {name: align(self.columns[name], start) for name, start in _START.items()}
        self.slots = slots

    def note(self, at_ms: int, counts: ByProtocol) -> None:
        """Take a reading of the counts by protocol."""
        kept = self.protocols
        if np.isnan([counts.entered, counts.left, counts.read]).any():
            return
        if len(kept) > 1 and kept[-1][0] - kept[-2][0] < _APART_MS:
            kept.pop()
        kept.append((at_ms, counts))
        while len(kept) > 2 and kept[1][0] <= at_ms - LATELY_MS:
            kept.popleft()

    def moves(self, name: str) -> bool | None:
        """Tell whether other protocols moved messages lately, in one of the ways of ByProtocol; None: not known."""
        if not self.protocols:
            return None
        (first_ms, first), (last_ms, last) = self.protocols[0], self.protocols[-1]
        before, now = getattr(first, name), getattr(last, name)
        return bool(now != before or (now > 0 and last_ms - first_ms < SURE_MS))

    def pace(self, name: str) -> float:
        """Return how many messages a second other protocols moved lately in that way, 0 where that is not known."""
        if len(self.protocols) < 2:
            return np.inf if self.moves(name) else 0.0
        (first_ms, first), (last_ms, last) = self.protocols[0], self.protocols[-1]
        return max(0.0, float(getattr(last, name) - getattr(first, name))) / (last_ms - first_ms) * 1000.0


@dataclass(frozen=True, slots=True)
class Queues:
    """All queues at a tick: their counters and consumers, NaN where the tick has none of it, and flags by definition.

    `counted`: all its consumers use AMQP 0-9-1; `other`: one of them does not. Neither: nobody told.
    """

    at_ms: int
    slots: Slots
    consumers: Floats
    delivered: Floats
    counted: Flags
    other: Flags
    streams: Flags


def leaving(watch: ProtocolWatch, queues: Queues) -> Flags:
    """Tell from which queues messages may leave that their counters leave out."""
    watch.align(queues.slots)
    columns, at_ms = watch.columns, queues.at_ms
    consumers = np.where(np.isnan(queues.consumers), columns["consumers"], queues.consumers)
    took = queues.delivered > columns["delivered"]
    counted_ms = np.where(took, float(at_ms), columns["counted_ms"])
    some = consumers > 0
    # Of consumers whose protocol nobody told, those that are seen to be counted are believed.
    untold = ~queues.counted & ~queues.other & (at_ms - counted_ms > LATELY_MS)
    suspected = some & (queues.other | untold)
    other_ms = np.where(suspected, float(at_ms), columns["other_ms"])
    suspected |= ~some & (at_ms - other_ms <= _GONE_MS)
    delivered = np.where(np.isnan(queues.delivered), columns["delivered"], queues.delivered)
    columns |= {"consumers": consumers, "delivered": delivered, "counted_ms": counted_ms, "other_ms": other_ms}
    # Where the counts by protocol are not told, what is known of the consumers must do.
    certain = some & queues.other
    by_kind = (_where(watch.moves(name), suspected, certain) for name in ("read", "left"))
    return np.where(queues.streams, *by_kind)


def _where(moves: bool | None, suspected: Flags, certain: Flags) -> Flags:
    return certain if moves is None else suspected & moves


@dataclass(frozen=True, slots=True)
class EnteredMessages:
    """By queue: messages that ever came in, by depth and counters together (brokers.lag.flow).

    `extra`: those of them that its counters don't have. `flows`: what comes and goes by its counters, from one telling
    of its depth to the next.
    """

    entered: Floats
    extra: Floats
    flows: Floats


def entering(watch: ProtocolWatch, queues: Queues, left: Flags, came: EnteredMessages) -> Flags:
    """Tell into which queues messages enter that their counters leave out.

    `left`: what `leaving` found: there nothing tells what enters. Elsewhere the depth does. Streams are told from their
    depth, and none is among them.
    """
    watch.align(queues.slots)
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
    moves = watch.moves("entered")
    if not moves:
        # Where the counts by protocol are not told, who sends is as little known as who takes.
        return left & ~queues.streams & (moves is None)
    uncounted = extra - columns["extra_then"]
    # The depth may have been told later than usual.
    evident = (uncounted >= _LEAST + 2 * came.flows) & (uncounted > _SHARE * (entered - columns["entered_then"]))
    # Of what was read only now and then nobody can say yet that it is counted whole.
    suspected: Flags = (left | evident | (columns["readings"] <= _READINGS)) & ~queues.streams
    return suspected


def appended(
    watch: ProtocolWatch, slots: Slots, depth: Floats, counted: Floats, before: tuple[Floats, Floats]
) -> Floats:
    """Return how many messages ever came into each queue if it is a stream, of all protocols: by how much it grew.

    `counted` is what AMQP 0-9-1 brought, where nothing else is known yet. `before`: the same figure and the depth of
    the last snapshot, NaN where it has none. What retention takes away in a tick hides what came in it.
    """
    watch.align(slots)
    columns = watch.columns
    untold = np.isnan(before[0] + before[1])
    since, then = np.where(untold, columns["appended"], before[0]), np.where(untold, columns["held"], before[1])
    totals = np.where(np.isnan(since), np.fmax(counted, depth), since + np.maximum(depth - then, 0.0))
    is_known = ~np.isnan(totals)
    columns |= {
        "appended": np.where(is_known, totals, columns["appended"]),
        "held": np.where(is_known, depth, columns["held"]),
    }
    return totals
