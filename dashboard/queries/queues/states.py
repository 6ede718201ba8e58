"""Derives the state of queues from their metrics and the state that RabbitMQ reports, for all rows at once."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

import numpy as np

from brokers.health.analysis import analyse
from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.lag.uncounted import Uncounted
from brokers.registry.details import DOWN, QueueDetail
from dashboard.cell_markup import TONES
from dashboard.queries.queues.arrays import Flags, Floats, Rows
from dashboard.queries.queues.evidence import evidence


class State(StrEnum):
    """A queue's state, as used in URLs and the API."""

    DOWN = "down"
    MINORITY = "minority"
    LOSING = "losing"
    STOPPED = "stopped"
    STALLED = "stalled"
    STARVED = "starved"
    BEHIND = "behind"
    PAUSED = "paused"
    FLOW = "flow"
    HOLDING = "holding"
    STALE = "stale"
    UNKNOWN = "unknown"
    NEW = "new"
    WAITING = "waiting"
    OK = "ok"
    IDLE = "idle"


@dataclass(frozen=True, slots=True)
class Badge:
    """How a state is shown: `icon` by name (Cell.state), its word, the row's edge, and what it means."""

    icon: str
    word: str
    says: str
    edge: str = ""

    @property
    def tone(self) -> str:
        """The color of the icon."""
        return TONES[self.icon]


STATE_BADGES: dict[State, Badge] = {
    State.DOWN: Badge("critical", "Down", "RabbitMQ reports that the queue is not running.", "critical"),
    State.MINORITY: Badge("critical", "No majority", "Most of the queue’s replicas are offline.", "critical"),
    State.LOSING: Badge("critical", "Losing messages", "The queue is full and is losing messages.", "critical"),
    State.STOPPED: Badge("stopped", "No consumers", "Messages are waiting, but the queue has no consumers.", "warning"),
    State.STALLED: Badge("stalled", "Stalled", "The queue has consumers, but they are not acking.", "warning"),
    State.STARVED: Badge("behind", "Limited by prefetch", "Consumers are slowed down by their prefetch limit."),
    State.BEHIND: Badge("behind", "Falling behind", "Messages are arriving faster than they are consumed.", "warning"),
    State.PAUSED: Badge("notice", "Paused", "The queue won’t deliver messages until it is resumed."),
    State.FLOW: Badge("notice", "Flow control", "RabbitMQ is throttling publishers."),
    State.HOLDING: Badge("dead", "Has dead letters", "This dead-letter queue contains messages."),
    State.STALE: Badge("stale", "Stale", "The broker isn’t sending new data. These are the last known values."),
    State.UNKNOWN: Badge("unknown", "Unknown", "The broker doesn’t report enough metrics for this queue."),
    State.NEW: Badge("unknown", "Waiting for data", "Consumer rates aren’t available yet."),
    State.WAITING: Badge("queued", "Delayed", "This queue holds messages until their delay expires."),
    State.OK: Badge("ok", "Keeping up", "Consumers are keeping up with incoming messages."),
    State.IDLE: Badge("idle", "Idle", "The queue is empty and has no traffic."),
}
# Those that say how the consumers keep up: with their evidence.
WITH_EVIDENCE = frozenset(
    {
        State.LOSING,
        State.STOPPED,
        State.STALLED,
        State.STARVED,
        State.BEHIND,
        State.OK,
        State.IDLE,
    }
)
# From what needs nobody to what needs somebody: higher is worse.
_RANKS = {state: len(STATE_BADGES) - number for number, state in enumerate(STATE_BADGES)}
_BY_RANK = {rank: state for state, rank in _RANKS.items()}

_CONSUMER_STATES = {
    State.BEHIND: ConsumerState.FALLING_BEHIND,
    State.STARVED: ConsumerState.STARVED,
    State.STALLED: ConsumerState.STALLED,
    State.STOPPED: ConsumerState.STOPPED,
}
_FLOWS = ("publish_rate", "deliver_rate", "ack_rate")


def ranks(rows: Rows) -> Floats:
    """Return each row's state as its rank, the worst highest; worked out once."""
    return rows.kept("state", _ranks)


def in_state(rows: Rows, state: str) -> Flags:
    """Tell which rows are in a state. Of full queues that lose messages the state of their consumers counts too."""
    matches: Flags = ranks(rows) == (rank_of(state) or 0)
    consumer_state = _CONSUMER_STATES.get(State(state)) if state in set(State) else None
    if consumer_state is not None:
        named = _named(rows) == consumer_state
        alone = (rows.figure("consumers") == 0) & (consumer_state == ConsumerState.STOPPED)
        matches |= (ranks(rows) == _RANKS[State.LOSING]) & (named | alone)
    return matches


def _ranks(rows: Rows) -> Floats:
    word = rows.text("word")
    return decide(
        StateInputs(
            ready=rows.figure("ready"),
            unacked=rows.figure("unacked"),
            held_back=rows.figure("held_back"),
            consumers=rows.figure("consumers"),
            named=_named(rows),
            still=_still(rows),
            uncounted=rows.figure("uncounted") >= Uncounted.LEAVING,
            defined=rows.text("type").where(bool),
            letters=rows.flag("dead") | rows.flag("named"),
            waits=rows.flag("waits"),
            stream=rows.text("type").where("stream".__eq__),
            flow=word.where("flow".__eq__),
            paused=word.where("paused".__eq__),
            losing=_losing(rows),
            minority=word.where("minority".__eq__),
            down=word.where(DOWN.__contains__),
            fresh=rows.flag("fresh"),
        )
    )


@dataclass(frozen=True, slots=True)
class StateInputs:
    """What the state of queues follows from, a row a queue. `named` is brokers.lag.state.ConsumerState as it was named
    at the last poll, NaN where too little had been seen; `still`: nothing is known to move; `uncounted`: RabbitMQ does
    not count what its consumers take; `defined`: the broker told what kind of queue it is."""

    ready: Floats
    unacked: Floats
    held_back: Floats
    consumers: Floats
    named: Floats
    still: Flags
    uncounted: Flags
    defined: Flags
    letters: Flags
    waits: Flags
    stream: Flags
    flow: Flags
    paused: Flags
    losing: Flags
    minority: Flags
    down: Flags
    fresh: Flags


def decide(facts: StateInputs) -> Floats:
    """Return the rank of each queue's state: the broker's word first, then how its consumers keep up."""
    ready, named = facts.ready, facts.named
    unnamed = np.isnan(named)
    waiting = ready > 0
    empty = (ready == 0) & (facts.unacked == 0)
    alone = waiting & (facts.consumers == 0) & ~facts.letters & ~facts.stream
    # The later a line stands, the more it counts.
    rank = np.full(len(ready), _RANKS[State.OK], dtype=np.float64)
    rank[np.where(unnamed, empty & facts.still, named == ConsumerState.IDLE)] = _RANKS[State.IDLE]
    rank[unnamed & ~(empty & facts.still)] = _RANKS[State.NEW]
    rank[np.isnan(ready) | (unnamed & (facts.uncounted | (alone & ~facts.defined)))] = _RANKS[State.UNKNOWN]
    # Neither ready nor unacknowledged: nobody can consume them now.
    rank[empty & (facts.held_back > 0)] = _RANKS[State.WAITING]
    rank[facts.letters & waiting] = _RANKS[State.HOLDING]
    rank[facts.flow] = _RANKS[State.FLOW]
    for state, consumer_state in _CONSUMER_STATES.items():
        rank[named == consumer_state] = _RANKS[state]
    # Of a queue that has only just been seen nothing else is known than that nobody is there.
    rank[alone & unnamed & facts.defined] = _RANKS[State.STOPPED]
    rank[alone & facts.waits] = _RANKS[State.WAITING]
    # LavinMQ's word: whoever is subscribed gets nothing, on purpose.
    rank[facts.paused] = _RANKS[State.PAUSED]
    rank[facts.losing] = _RANKS[State.LOSING]
    rank[facts.minority] = _RANKS[State.MINORITY]
    rank[facts.down] = _RANKS[State.DOWN]
    rank[~facts.fresh] = _RANKS[State.STALE]
    return rank


def queue_state_of(detail: QueueDetail, figures: Mapping[str, float], *, losing: bool = False) -> State:
    """Return the state of one queue by its figures, the same as the list of queues shows."""

    def figure(name: str) -> Floats:
        return np.array([figures.get(name, np.nan)])

    def flag(value: bool) -> Flags:
        return np.array([value])

    flows = [figures.get(name, np.nan) for name in _FLOWS]
    [rank] = decide(
        StateInputs(
            ready=figure("ready"),
            unacked=figure("unacked"),
            held_back=figure("held_back"),
            consumers=figure("consumers"),
            named=figure("consumer_state"),
            still=flag(any(flow == 0 for flow in flows) and not any(flow > 0 for flow in flows)),
            uncounted=figure("uncounted") >= Uncounted.LEAVING,
            defined=flag(detail.type is not None),
            letters=flag(detail.holds_letters),
            waits=flag(detail.waits),
            stream=flag(detail.type == "stream"),
            flow=flag(detail.state == "flow"),
            paused=flag(detail.state == "paused"),
            losing=flag(losing),
            minority=flag(detail.state == "minority"),
            down=flag(detail.state in DOWN),
            fresh=flag(True),
        )
    )
    return state_at(int(rank))


def seen_from(named: float, signs: QueueSigns, detail: QueueDetail, full: str) -> str:
    """Say what a ConsumerState was seen from, and what becomes of messages where the queue is `full`."""
    if full and named == ConsumerState.STOPPED:
        # A full queue is not growing, whatever its publish rate.
        return f"{full} No consumers."
    if np.isnan(named) and detail.type is None and signs.consumers == 0 and signs.ready > 0:
        return "No consumers. The queue’s settings are unknown, so Warren can’t determine whether it needs any."
    return f"{evidence(named, signs, stream=detail.type == 'stream')} {full}".strip()


def state_at(rank: int) -> State:
    """Return the state of a rank."""
    return _BY_RANK[rank]


def rank_of(name: str) -> int | None:
    """Return the rank of a state by its name in the address, None where there is no such state."""
    return _RANKS[State(name)] if name in set(State) else None


def _named(rows: Rows) -> Floats:
    """Return each queue's ConsumerState, or NaN while the state only reflects Warren's own reading."""
    flags = [
        np.isin(part.table.slots[part.visible], list(analyse(part.snapshot).held) if part.snapshot else [])
        for part in rows.parts
    ]
    named = rows.figure("consumer_state")
    return np.where(np.concatenate(flags), np.nan, named) if flags else named


def _losing(rows: Rows) -> Flags:
    flags = [np.isin(part.table.slots[part.visible], list(part.lost)) for part in rows.parts]
    return np.concatenate(flags) if flags else np.empty(0, dtype=np.bool_)


def _still(rows: Rows) -> Flags:
    """Tell where nothing is known to move, and something is known."""
    has_rate = np.zeros(len(rows), dtype=np.bool_)
    moves = np.zeros(len(rows), dtype=np.bool_)
    for name in _FLOWS:
        figure = rows.figure(name)
        has_rate |= ~np.isnan(figure)
        moves |= figure > 0
    return has_rate & ~moves
