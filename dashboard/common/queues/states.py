"""Derives each queue's state from its findings, its metrics and the state that RabbitMQ reports.

The computation uses arrays to handle all queues at once.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

import numpy as np

from brokers.core.arrays import Flags, Floats
from brokers.detection.analysis.message_loss import flag_overflowing_queues
from brokers.findings.codes import Code
from brokers.findings.silences.cache import list_queues_with_expected_drops
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.uncounted import MissedTraffic
from brokers.metrics.exits.failure_state import FailureState
from brokers.registry.details import DOWN, QueueDetail
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.summary import summarize_snapshot
from brokers.status.text.consumers import describe_consumer_state
from dashboard.common.queues.arrays import BrokerQueues, QueueRows
from dashboard.common.queues.state_names import STATE_BADGES, State

# The states that describe how well consumers keep up. They are shown with supporting metrics.
WITH_EVIDENCE = frozenset(
    {
        State.STOPPED,
        State.STALLED,
        State.STARVED,
        State.BEHIND,
        State.OK,
        State.IDLE,
    }
)
# Ranks the states by severity. Higher is worse.
_RANKS = {state: len(STATE_BADGES) - number for number, state in enumerate(STATE_BADGES)}
_BY_RANK = {rank: state for state, rank in _RANKS.items()}

_CONSUMER_STATES = {
    State.BEHIND: ConsumerState.FALLING_BEHIND,
    State.STARVED: ConsumerState.STARVED,
    State.STALLED: ConsumerState.STALLED,
    State.STOPPED: ConsumerState.STOPPED,
}
_FAILURE_STATES = {
    State.FAILING: FailureState.FAILING,
    State.LOOP: FailureState.REDELIVERY_LOOP,
    State.EXPIRING: FailureState.EXPIRING,
}
_FLOWS = ("publish_rate", "deliver_rate", "ack_rate")


def get_state_ranks(rows: QueueRows) -> Floats:
    """Return a number for each queue's state, with higher numbers for worse states. The result is cached."""
    return rows.get_or_compute_numeric_column("state", _rank_queue_states)


def get_api_state_ranks(rows: QueueRows) -> Floats:
    """Like `get_state_ranks`, but a finding never hides a state that programs wait for.

    There is no "problem". Unless the queue is full, "losing" replaces only the healthy states.
    """
    return rows.get_or_compute_numeric_column("api_state", _rank_api_states)


def _rank_api_states(rows: QueueRows) -> Floats:
    ranks = get_state_ranks(rows)
    is_losing = ranks == _RANKS[State.LOSING]
    is_problem = ranks == _RANKS[State.PROBLEM]
    if (is_losing | is_problem).any():
        found = np.zeros(len(rows))
        for state, failure in _FAILURE_STATES.items():
            found[is_losing & (rows.get_metric("failure_state") == failure)] = _RANKS[state]
        measured = compute_state_ranks(replace(_collect_state_inputs(rows), found=found))
        ranks = np.where(is_problem | (is_losing & (measured > _RANKS[State.PROBLEM])), measured, ranks)
    is_full = np.concatenate([np.zeros(0, np.bool_), *map(_flag_full_queues, rows.parts)])
    return np.where(is_full, np.maximum(ranks, _RANKS[State.LOSING]), ranks)


def _flag_full_queues(part: BrokerQueues) -> Flags:
    """Return a mask of the queues that are full and losing messages. A temporary queue has no finding for that."""
    slots = [
        slot
        for slot, findings in part.verdicts.findings.items()
        if any(one.code == Code.LOSING_MESSAGES and not one.is_expected for one in findings)
    ]
    if part.fresh and part.snapshot:
        full = [part.table.objects[row] for row in np.flatnonzero(flag_overflowing_queues(part.snapshot)).tolist()]
        if temporary := [queue for queue in full if is_known_as_temporary(queue)]:
            expected = list_queues_with_expected_drops(part.snapshot.broker_id)
            slots += [queue.slot for queue in temporary if (queue.vhost, queue.name) not in expected]
    return np.isin(part.table.slots[part.visible], slots)


def flag_queues_in_state(rows: QueueRows, state: str) -> Flags:
    """Return a mask of the queues that are in the given state.

    A full queue that is losing messages can match two states: "losing" and the state of its consumers, such as
    "stalled".
    """
    matches: Flags = get_state_ranks(rows) == (get_state_rank(state) or 0)
    matches |= get_api_state_ranks(rows) == (get_state_rank(state) or 0)
    consumer_state = _CONSUMER_STATES.get(State(state)) if state in set(State) else None
    if consumer_state is not None:
        named = _get_consumer_states(rows) == consumer_state
        alone = (rows.get_metric("consumers") == 0) & (consumer_state == ConsumerState.STOPPED)
        matches |= (get_state_ranks(rows) == _RANKS[State.LOSING]) & (named | alone)
    return matches


def _rank_queue_states(rows: QueueRows) -> Floats:
    return compute_state_ranks(_collect_state_inputs(rows))


def _collect_state_inputs(rows: QueueRows) -> StateInputs:
    word = rows.get_text_column("word")
    return StateInputs(
        ready=rows.get_metric("ready"),
        unacked=rows.get_metric("unacked"),
        held_back=rows.get_metric("held_back"),
        collected=rows.get_metric("collected"),
        consumers=rows.get_metric("consumers"),
        named=_get_consumer_states(rows),
        still=_flag_queues_without_traffic(rows),
        uncounted=rows.get_metric("uncounted") >= MissedTraffic.LEAVING,
        defined=rows.get_text_column("type").build_mask_of_matching_rows(bool)
        & ~rows.get_boolean_column("role_unknown"),
        dead_letters=rows.get_boolean_column("dead") | rows.get_boolean_column("named"),
        waits=rows.get_boolean_column("waits"),
        stream=rows.get_text_column("type").build_mask_of_matching_rows("stream".__eq__),
        flow=word.build_mask_of_matching_rows("flow".__eq__),
        paused=word.build_mask_of_matching_rows("paused".__eq__),
        found=rows.build_verdict_column(lambda verdict: _RANKS[verdict.state] if verdict.state else 0),
        minority=word.build_mask_of_matching_rows("minority".__eq__),
        down=word.build_mask_of_matching_rows(DOWN.__contains__),
        fresh=rows.get_boolean_column("fresh"),
    )


@dataclass(frozen=True, slots=True)
class StateInputs:
    """The metrics and flags from which queue states are derived, as arrays with one value per queue.

    - `named` is the state of the queue's consumers at the last poll.
    - `found` is the rank of the state that the queue's findings give it.
    - `still` is true if the queue has no traffic.
    - `uncounted` is true if RabbitMQ doesn't count the queue's deliveries.
    """

    ready: Floats
    unacked: Floats
    held_back: Floats
    collected: Floats
    consumers: Floats
    named: Floats
    still: Flags
    uncounted: Flags
    defined: Flags
    dead_letters: Flags
    waits: Flags
    stream: Flags
    flow: Flags
    paused: Flags
    found: Floats
    minority: Flags
    down: Flags
    fresh: Flags


def compute_state_ranks(facts: StateInputs) -> Floats:
    """Determine each queue's state, and return it as a number that is higher for worse states.

    A state that RabbitMQ reports, such as down, takes precedence over the state of the consumers.
    """
    ready, named = facts.ready, facts.named
    unnamed = np.isnan(named)
    waiting = ready > 0
    empty = (ready == 0) & (facts.unacked == 0)
    alone = waiting & (facts.consumers == 0) & ~facts.dead_letters & ~facts.stream
    # Later assignments take precedence.
    rank = np.full(len(ready), _RANKS[State.OK], dtype=np.float64)
    rank[np.where(unnamed, empty & facts.still, named == ConsumerState.IDLE)] = _RANKS[State.IDLE]
    rank[unnamed & ~(empty & facts.still)] = _RANKS[State.NEW]
    rank[np.isnan(ready) | (unnamed & (facts.uncounted | (alone & ~facts.defined)))] = _RANKS[State.UNKNOWN]
    # These messages are neither ready nor unacked, so they can't be consumed yet.
    rank[empty & (facts.held_back > 0)] = _RANKS[State.WAITING]
    # Workers hold delayed tasks until they are due.
    rank[(named == ConsumerState.IDLE) & (facts.consumers > 0) & (facts.unacked > 0)] = _RANKS[State.WAITING]
    rank[facts.dead_letters & (waiting | (facts.collected > 0))] = _RANKS[State.HOLDING]
    rank[facts.flow] = _RANKS[State.FLOW]
    for state, consumer_state in _CONSUMER_STATES.items():
        rank[named == consumer_state] = _RANKS[state]
    # For a newly seen queue, all that is known is that it has no consumers.
    rank[alone & unnamed & facts.defined] = _RANKS[State.STOPPED]
    rank[alone & facts.waits] = _RANKS[State.WAITING]
    # If messages expire because nobody consumes them, the cause is the more useful state.
    is_explained = (rank == _RANKS[State.STOPPED]) & (facts.found == _RANKS[State.EXPIRING])
    # Any problem outranks the healthy states, but only a failure outranks the others.
    is_found = (facts.found > _RANKS[State.PROBLEM]) | ((facts.found > 0) & (rank <= _RANKS[State.NEW]))
    rank = np.where(is_found & ~is_explained, facts.found, rank)
    # LavinMQ's paused state, in which consumers intentionally receive nothing.
    rank[facts.paused] = _RANKS[State.PAUSED]
    rank[facts.found == _RANKS[State.LOSING]] = _RANKS[State.LOSING]
    rank[facts.minority] = _RANKS[State.MINORITY]
    rank[facts.down] = _RANKS[State.DOWN]
    rank[~facts.fresh] = _RANKS[State.STALE]
    return rank


def determine_queue_state(detail: QueueDetail, figures: Mapping[str, float], *, found: State | None = None) -> State:
    """Return one queue's state from its metrics, using the same rules as the queue list."""
    flows = [figures.get(name, np.nan) for name in _FLOWS]
    # The rules compare counts only with zero, so few combinations remain, and their results can be cached.
    counts = {name: figures.get(name, np.nan) for name in ("ready", "unacked", "held_back", "collected", "consumers")}
    numbers = {
        **{name: 1.0 if count > 0 else count for name, count in counts.items()},
        "named": figures.get("consumer_state", np.nan),
        "found": _RANKS[found] if found else 0,
    }
    return _determine_state(
        # NaN matches in a cache key only if it is the same object.
        **{name: np.nan if math.isnan(number) else number for name, number in numbers.items()},
        still=0 in flows and not any(flow > 0 for flow in flows),
        uncounted=figures.get("uncounted", np.nan) >= MissedTraffic.LEAVING,
        defined=detail.type is not None and not detail.role_unknown,
        dead_letters=detail.is_dead_letter_queue,
        waits=detail.waits,
        stream=detail.type == "stream",
        flow=detail.state == "flow",
        paused=detail.state == "paused",
        minority=detail.state == "minority",
        down=detail.state in DOWN,
        fresh=True,
    )


@lru_cache(maxsize=256)
def _determine_state(**inputs: float) -> State:
    arrays: dict[str, Any] = {name: np.array([value]) for name, value in inputs.items()}
    [rank] = compute_state_ranks(StateInputs(**arrays))
    return get_state_by_rank(int(rank))


def explain_consumer_state(named: float, signs: ConsumerStateMetrics, detail: QueueDetail, full: str) -> str:
    """Explain the state of a queue's consumers with its metrics. `full` is an extra sentence for a full queue."""
    if full and named == ConsumerState.STOPPED:
        # A full queue is not growing, whatever its publish rate.
        return f"{full} No consumers."
    if np.isnan(named) and detail.type is None and signs.consumers == 0 and signs.ready > 0:
        return "No consumers. The queue’s settings are unknown, so Warren can’t determine whether it needs any."
    if np.isnan(named) and detail.role_unknown and signs.consumers == 0 and signs.ready > 0:
        return "No consumers. This may be a dead-letter queue, but Warren can’t read the exchanges or bindings."
    text = describe_consumer_state(
        named, signs, stream=detail.type == "stream", has_standbys=detail.has_single_active_consumer
    )
    return f"{text} {full}".strip()


def get_state_by_rank(rank: int) -> State:
    return _BY_RANK[rank]


def get_state_rank(name: str) -> int | None:
    """Return the rank of the state with this name, or None if there is no such state."""
    return _RANKS[State(name)] if name in set(State) else None


def _get_consumer_states(rows: QueueRows) -> Floats:
    """Return the state of each queue's consumers.

    A queue can look stalled while Warren itself is holding its messages, so such a queue gets NaN (unknown).
    """
    flags = [
        np.isin(part.table.slots[part.visible], list(summarize_snapshot(part.snapshot).held) if part.snapshot else [])
        for part in rows.parts
    ]
    named = rows.get_metric("consumer_state")
    return np.where(np.concatenate(flags), np.nan, named) if flags else named


def _flag_queues_without_traffic(rows: QueueRows) -> Flags:
    """Return a mask of the queues that have at least one known message rate, and whose known rates are all zero."""
    has_rate = np.zeros(len(rows), dtype=np.bool_)
    moves = np.zeros(len(rows), dtype=np.bool_)
    for name in _FLOWS:
        figure = rows.get_metric(name)
        has_rate |= ~np.isnan(figure)
        moves |= figure > 0
    return has_rate & ~moves
