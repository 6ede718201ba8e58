"""How collecting from a broker stands, in one word and one sentence: decided purely from its polls and the clock."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from brokers.collect import clock
from brokers.collect.disk import REMEDY, room
from brokers.collect.models import PollState
from brokers.collect.pacing.poll_schedule import retry_ms
from brokers.registry.models import Broker

# Figures are late when they are older than so many intervals and so many milliseconds, which an answer may take.
_LATE_INTERVALS, _LATE_MS = 1.5, 5000
# This many failed polls in a row make a broker unreachable.
UNREACHABLE_FAILURES = 2
# Its last figures count as those of now for so many cadences, and for a minute at least.
_PAST_CADENCES, _PAST_MS = 6, 60_000


class Condition(StrEnum):
    """How collecting from a broker stands."""

    NEW = "new"
    LIVE = "live"
    LATE = "late"
    UNREACHABLE = "unreachable"
    PAUSED = "paused"


@dataclass(frozen=True, slots=True)
class PollFacts:
    """What the decision needs to know; times in Unix milliseconds of our clock."""

    name: str
    paused: bool
    cadence_ms: int
    created_ms: int
    last_tick_ms: int | None = None
    last_ok_ms: int | None = None
    failures: int = 0
    failing_since_ms: int | None = None
    claimed_until_ms: int = 0
    error_sentence: str = ""
    error_remedy: str = ""
    error_kind: str = ""
    # Why nothing can be stored now, whatever the broker answers; blank: there is room.
    no_room: str = ""


@dataclass(frozen=True, slots=True)
class BrokerState:
    """`since_ms` is when it began (None: never polled); `reason` and `remedy` are sentences, empty where all is well.

    `collector_stopped` tells that Warren itself is at fault: no poll ends, whatever the broker does. `no_room`: since
    there is no room to store what it would bring.
    """

    condition: Condition
    since_ms: int | None
    reason: str = ""
    remedy: str = ""
    collector_stopped: bool = False
    no_room: bool = False


def figures_are_late(at_ms: int, every_ms: int, now_ms: int) -> bool:
    """Tell whether the newest figures, of `at_ms`, are older than they should be: they are read every `every_ms`."""
    return now_ms - at_ms > _LATE_INTERVALS * every_ms + _LATE_MS


def decide(facts: PollFacts, now_ms: int) -> BrokerState:
    """Return the state of a broker at a moment."""
    if facts.paused:
        return BrokerState(
            Condition.PAUSED,
            facts.last_tick_ms,
            f"Polling is paused for {facts.name}.",
            "Resume polling in Settings › Brokers.",
        )
    last_ms = facts.created_ms if facts.last_tick_ms is None else facts.last_tick_ms
    waited_ms = now_ms - last_ms
    retry = retry_ms(facts.cadence_ms, facts.failures, facts.error_kind)
    overdue = figures_are_late(last_ms, retry, now_ms) and facts.claimed_until_ms <= now_ms
    full = overdue and bool(facts.no_room)
    stopped = (facts.no_room or _stopped(waited_ms)) if overdue else ""
    remedy = ""
    if overdue:
        remedy = REMEDY if full else "Check that the collector is running (“warren up” starts it) and read its log."
    if facts.last_tick_ms is None:
        return BrokerState(Condition.NEW, None, stopped or "Waiting for the first poll.", remedy, overdue, full)
    if facts.failures >= UNREACHABLE_FAILURES:
        return BrokerState(
            Condition.UNREACHABLE,
            facts.failing_since_ms,
            f"{stopped} Last error: {facts.error_sentence}" if overdue else facts.error_sentence,
            remedy or facts.error_remedy,
            overdue,
            full,
        )
    if overdue:
        return BrokerState(Condition.LATE, facts.last_tick_ms, stopped, remedy, True, full)
    if facts.failures:
        full = facts.error_kind == "storage"
        ours = full or facts.error_kind == clock.ERROR_KIND
        return BrokerState(Condition.LATE, facts.failing_since_ms, facts.error_sentence, facts.error_remedy, ours, full)
    if facts.last_ok_ms is not None and figures_are_late(facts.last_ok_ms, facts.cadence_ms, now_ms):
        return BrokerState(
            Condition.LATE, facts.last_tick_ms, f"{facts.name} has not responded for {_seconds(waited_ms)}."
        )
    return BrokerState(Condition.LIVE, facts.last_ok_ms)


def state_of(broker: Broker, now_ms: int) -> BrokerState:
    """Return the state of a broker row; read it with `select_related("poll_state")` to spare a query."""
    return decide(facts_of(broker), now_ms)


def facts_of(broker: Broker) -> PollFacts:
    """Return what the database says of a broker's polling."""
    created_ms = int(broker.created_at.timestamp() * 1000)
    cadence_ms = broker.cadence_s * 1000
    try:
        poll = broker.poll_state
    except PollState.DoesNotExist:
        return PollFacts(broker.name, broker.paused, cadence_ms, created_ms, no_room=room().sentence)
    return PollFacts(
        name=broker.name,
        paused=broker.paused,
        cadence_ms=max(cadence_ms, poll.cadence_ms),
        created_ms=created_ms,
        last_tick_ms=poll.last_tick_ms,
        last_ok_ms=poll.last_ok_ms,
        failures=poll.failures,
        failing_since_ms=poll.failing_since_ms,
        claimed_until_ms=poll.claimed_until_ms,
        error_kind=poll.error_kind,
        error_sentence=poll.error_sentence,
        error_remedy=poll.error_remedy,
        no_room=room().sentence,
    )


def _stopped(waited_ms: int) -> str:
    return f"No poll has finished for {_seconds(waited_ms)}. The collector is stopped or overloaded."


def _seconds(span_ms: int) -> str:
    seconds = max(0, span_ms) // 1000
    if seconds < 120:
        return f"{seconds} s"
    if seconds < 36_000:
        return f"{seconds // 60} min"
    return f"{seconds // 3600} h"


def is_past(broker: Broker, at_ms: int, now_ms: int) -> bool:
    """Tell whether the last figures of a broker that is late, read at `at_ms`, no longer count as those of now."""
    return now_ms - at_ms > max(_PAST_MS, _PAST_CADENCES * facts_of(broker).cadence_ms)
