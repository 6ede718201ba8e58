"""Since when queues' consumers have not kept up: read off the history of the state that each poll named."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.lag.state import ConsumerState
from brokers.measures.read import read_each
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard.queries.attention.problem_notice import QueuesInState

# The history is searched this far back, in steps of a minute. An older state is shown as "since before".
SPAN_MS = 24 * 3_600_000
STEP_MS = 60_000
# An answer is cached this long. While somebody looks, the day is read once, and after that only what is new.
HOLDS_MS = 2 * STEP_MS
# A new queue gets its first consumer state within this time.
_NAMED_MS = 5 * STEP_MS
TROUBLES = frozenset(
    {ConsumerState.STOPPED, ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND}
)


@dataclass(frozen=True, slots=True)
class StateStart:
    """When a state began, Unix milliseconds to the minute; `before`: it was so at the first that is known."""

    at_ms: int
    before: bool


@dataclass(frozen=True, slots=True)
class _CachedStart:
    state: float
    since: StateStart | None
    asked_ms: int


# By slot.
_cache: ByBroker[dict[int, _CachedStart]] = ByBroker(lambda _: {})
_MOST_CACHED = 16_384


def start_of_state(times_ms: NDArray[np.int64], named: NDArray[np.float64], state: float) -> StateStart | None:
    """Return when the state that a queue is in began, None where the last that is known is another. Pure.

    `named` is the state that was named last in each minute; minutes in which none was named (NaN) don't end one.
    """
    with_state = np.flatnonzero(~np.isnan(named))
    if not len(with_state) or named[with_state[-1]] != state:
        return None
    others = with_state[named[with_state] != state]
    first = with_state[0] if not len(others) else with_state[with_state > others[-1]][0]
    return StateStart(int(times_ms[first]), before=not len(others))


def state_starts(broker_id: int, states: Mapping[int, float], now_ms: int) -> dict[int, StateStart]:
    """Return when the states of some queues of a broker (by slot) began, as far as that is known."""
    starts: dict[int, StateStart | None] = {}
    # By the moment from which on their history is to be read.
    unread: dict[int, list[int]] = {}
    for slot, state in states.items():
        cached = _cached(broker_id, slot, state, now_ms)
        if cached is not None and now_ms - cached.asked_ms <= HOLDS_MS:
            starts[slot] = cached.since
        elif state in TROUBLES:
            since_ms = now_ms - SPAN_MS if cached is None or cached.since is None else cached.asked_ms
            unread.setdefault(since_ms // STEP_MS * STEP_MS, []).append(slot)
    for start_ms, slots in unread.items():
        for slot, since in _read(broker_id, slots, states, start_ms, now_ms).items():
            starts[slot] = since
            if sum(map(len, list(_cache.values()))) >= _MOST_CACHED:
                _cache.forget()
            # What is not known may be soon: that is asked again after a while, however many look.
            _cache[broker_id][slot] = _CachedStart(states[slot], since, now_ms)
    return {slot: since for slot, since in starts.items() if since is not None}


def _cached(broker_id: int, slot: int, state: float, now_ms: int) -> _CachedStart | None:
    cached = _cache[broker_id].get(slot)
    return cached if cached is not None and cached.state == state and 0 <= now_ms - cached.asked_ms <= SPAN_MS else None


def _read(
    broker_id: int, slots: Iterable[int], states: Mapping[int, float], start_ms: int, now_ms: int
) -> dict[int, StateStart | None]:
    """Read from a moment on; a cached start stays valid where the state has not changed since."""
    ordered = sorted(slots)
    many = read_each(broker_id, Kind.QUEUE, ordered, ("consumer_state",), start_ms, now_ms + 1_000, step_ms=STEP_MS)
    minutes = many.times_ms // STEP_MS * STEP_MS
    in_history = {
        slot: start_of_state(minutes, named, states[slot])
        for slot, named in zip(ordered, many.values["consumer_state"], strict=True)
    }
    from_the_first = {slot: start for slot, start in in_history.items() if start and start.before}
    in_history |= _of_new_queues(broker_id, from_the_first, minutes)
    starts: dict[int, StateStart | None] = {}
    for slot, named in zip(ordered, many.values["consumer_state"], strict=True):
        cached = _cached(broker_id, slot, states[slot], now_ms)
        newest = in_history[slot]
        same = bool((np.isnan(named) | (named == states[slot])).all())
        starts[slot] = cached.since if cached is not None and cached.since is not None and same else newest
    return starts


def _of_new_queues(
    broker_id: int, starts: Mapping[int, StateStart], minutes: NDArray[np.int64]
) -> dict[int, StateStart]:
    """Return the beginnings of queues that came when their broker was watched already: none was in its state before.

    `minutes`: those of which anything is known of the broker.
    """
    if not starts:
        return {}
    rows = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE, slot__in=list(starts))
    return {
        slot: StateStart(min(first_ms // STEP_MS * STEP_MS, starts[slot].at_ms), before=False)
        for slot, first_ms in rows.values_list("slot", "first_seen_ms")
        if first_ms >= minutes[0] + STEP_MS and starts[slot].at_ms - first_ms < _NAMED_MS
    }


def group_starts(groups: Sequence[tuple[int, QueuesInState]], now_ms: int) -> list[StateStart | None]:
    """Return when the first queue of each group (with its broker's ID) entered the group's state."""
    by_broker: dict[int, dict[int, float]] = {}
    for broker_id, group in groups:
        by_broker.setdefault(broker_id, {}).update(dict.fromkeys(group.slots, group.state))
    starts = {broker_id: state_starts(broker_id, states, now_ms) for broker_id, states in by_broker.items()}
    return [_first(group, starts[broker_id]) for broker_id, group in groups]


def _first(group: QueuesInState, starts: Mapping[int, StateStart]) -> StateStart | None:
    known = [starts[slot] for slot in group.slots if slot in starts]
    first = min(known, key=lambda start: (start.at_ms, not start.before), default=None)
    # Only the largest queues are looked up, and a smaller one may have been first.
    return replace(first, before=True) if first and group.queues > len(group.slots) else first
