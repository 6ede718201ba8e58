"""Uses the recorded history to find when a queue entered its current consumer state, such as "No consumers"."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.core.clock import DAY_MS
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject

# The history is searched this far back, in steps of a minute. An older state is shown as "since before".
SPAN_MS = DAY_MS
STEP_MS = 60_000
# Results are cached for this long. While a page is open, the full day is read once and then only new data.
HOLDS_MS = 2 * STEP_MS
# A new queue gets its first consumer state within this time.
_NAMED_MS = 5 * STEP_MS
TROUBLES = frozenset(
    {ConsumerState.STOPPED, ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND}
)


@dataclass(frozen=True, slots=True)
class StateStart:
    """The time at which a queue entered its current consumer state, such as "No consumers".

    `at_ms` is in Unix milliseconds, rounded down to the minute. If `before` is true, the queue was already in this
    state at the start of the searched history, so the real time is earlier than `at_ms`.
    """

    at_ms: int
    before: bool


@dataclass(frozen=True, slots=True)
class _CachedStart:
    state: float
    since: StateStart | None
    asked_ms: int


# Cached start times, keyed by slot.
_cache: BrokerCache[dict[int, _CachedStart]] = BrokerCache(lambda _: {})
_MOST_CACHED = 16_384


def find_when_queue_entered_state(
    times_ms: NDArray[np.int64], named: NDArray[np.float64], state: float
) -> StateStart | None:
    """Find when a queue entered the consumer state `state`, given the history of its states.

    `named` holds the queue's state at each time in `times_ms`, or NaN if it was unknown. Return None if the last known
    state is not `state`.
    """
    with_state = np.flatnonzero(~np.isnan(named))
    if not len(with_state) or named[with_state[-1]] != state:
        return None
    others = with_state[named[with_state] != state]
    first = with_state[0] if not len(others) else with_state[with_state > others[-1]][0]
    return StateStart(int(times_ms[first]), before=not len(others))


def find_when_queues_entered_states(broker_id: int, states: Mapping[int, float], now_ms: int) -> dict[int, StateStart]:
    """Return when each queue entered its current consumer state. Queues are omitted if that time is unknown."""
    starts: dict[int, StateStart | None] = {}
    # Slots that need a history read, grouped by the start time of that read.
    unread: dict[int, list[int]] = {}
    for slot, state in states.items():
        cached = _get_cached_start_time(broker_id, slot, state, now_ms)
        if cached is not None and now_ms - cached.asked_ms <= HOLDS_MS:
            starts[slot] = cached.since
        elif state in TROUBLES:
            since_ms = now_ms - SPAN_MS if cached is None or cached.since is None else cached.asked_ms
            unread.setdefault(since_ms // STEP_MS * STEP_MS, []).append(slot)
    for start_ms, slots in unread.items():
        for slot, since in _read_start_times_from_history(broker_id, slots, states, start_ms, now_ms).items():
            starts[slot] = since
            if sum(map(len, list(_cache.values()))) >= _MOST_CACHED:
                _cache.evict()
            # Cache unknown starts too, so that they are retried periodically and not once per viewer.
            _cache[broker_id][slot] = _CachedStart(states[slot], since, now_ms)
    return {slot: since for slot, since in starts.items() if since is not None}


def _get_cached_start_time(broker_id: int, slot: int, state: float, now_ms: int) -> _CachedStart | None:
    cached = _cache[broker_id].get(slot)
    return cached if cached is not None and cached.state == state and 0 <= now_ms - cached.asked_ms <= SPAN_MS else None


def _read_start_times_from_history(
    broker_id: int, slots: Iterable[int], states: Mapping[int, float], start_ms: int, now_ms: int
) -> dict[int, StateStart | None]:
    ordered = sorted(slots)
    many = read_metrics_by_object(
        broker_id, Kind.QUEUE, ordered, ("consumer_state",), start_ms, now_ms + 1_000, step_ms=STEP_MS
    )
    minutes = many.times_ms // STEP_MS * STEP_MS
    in_history = {
        slot: find_when_queue_entered_state(minutes, named, states[slot])
        for slot, named in zip(ordered, many.values["consumer_state"], strict=True)
    }
    from_the_first = {slot: start for slot, start in in_history.items() if start and start.before}
    in_history |= _find_start_times_for_new_queues(broker_id, from_the_first, minutes)
    starts: dict[int, StateStart | None] = {}
    for slot, named in zip(ordered, many.values["consumer_state"], strict=True):
        cached = _get_cached_start_time(broker_id, slot, states[slot], now_ms)
        newest = in_history[slot]
        same = bool((np.isnan(named) | (named == states[slot])).all())
        starts[slot] = cached.since if cached is not None and cached.since is not None and same else newest
    return starts


def _find_start_times_for_new_queues(
    broker_id: int, starts: Mapping[int, StateStart], minutes: NDArray[np.int64]
) -> dict[int, StateStart]:
    """Return when each recently created queue entered its current consumer state.

    A queue that has been in one state for its whole history normally has an uncertain start time. For a queue that was
    created during the searched period, the creation time is used as the start time.
    """
    if not starts:
        return {}
    rows = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE, slot__in=list(starts))
    return {
        slot: StateStart(min(first_ms // STEP_MS * STEP_MS, starts[slot].at_ms), before=False)
        for slot, first_ms in rows.values_list("slot", "first_seen_ms")
        if first_ms >= minutes[0] + STEP_MS and starts[slot].at_ms - first_ms < _NAMED_MS
    }
