"""How a poll ended, and how that is written down: the snapshot, the broker's state and what happened, in one go."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

import msgspec
import numpy as np
from django.db import transaction

from brokers.collect.answers import costs
from brokers.collect.asking.capability_cache import decode, doubted, encode
from brokers.collect.claims import hasten
from brokers.collect.frame import counters, events
from brokers.collect.frame.build import BuiltSnapshot
from brokers.collect.frame.events import Event
from brokers.collect.frame.labels import cache_of
from brokers.collect.models import BrokerEvent, PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.definitions_refresh import RefreshUrgency
from brokers.collect.pacing.plan_words import cadences
from brokers.collect.pacing.poll_schedule import definitions_every_ms, retry_ms
from brokers.collect.poll_context import LostError, PollContext
from brokers.leases import now_ms
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry.models import Broker
from brokers.series import store
from brokers.series.metrics import Kind

# So long after definitions were to be read at once the next poll comes.
AFTER_DEFINITIONS_MS = 2000
# So soon after the last reading of definitions they are read again where a tick had new names.
DEFINITIONS_SOON_MS = 15_000
# No interval is as long as this: a broker that was asked nothing for so long was paused, or Warren stood still.
UNASKED_MS = 900_000


class PollOutcome(StrEnum):
    """How a poll ended."""

    STORED = "stored"
    FAILED = "failed"
    LOST = "lost"  # the claim ended, or the broker was edited, paused or removed meanwhile: nothing was written


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a poll brought nothing."""

    kind: str
    sentence: str
    remedy: str = ""


def store_snapshot(tick: PollContext, built: BuiltSnapshot) -> int | None:
    """Store what a poll brought, and return its snapshot's id; None where the claim was lost: nothing is written."""
    broker, state = tick.broker, tick.broker.poll_state
    before = events.seen_of(state.facts)
    happened = events.reachability(
        broker.name, state.failures, 0, "", tick.began_ms - (state.failing_since_ms or tick.began_ms)
    ) + events.changes(before, built.facts)
    cadence_ms = tick.depth_every_ms
    # Sums of counters stand on a snapshot in which everything was counted.
    counted = built.frame.complete and tick.counted
    # Pages show what the definitions tell from the next snapshot on.
    soon = {"next_due_ms": now_ms() + AFTER_DEFINITIONS_MS} if tick.refresh is RefreshUrgency.AT_ONCE else {}
    channels = built.frame.table(Kind.BROKER).value(0, "channels")
    try:
        with transaction.atomic():
            _take_claim(
                tick,
                last_tick_ms=now_ms(),
                last_ok_ms=built.frame.at_ms,
                failures=0,
                failing_since_ms=None,
                error_kind="",
                error_sentence="",
                error_remedy="",
                facts=msgspec.json.encode(events.merge(before, built.facts)),
                unknown=tick.unknown,
                cadence_ms=_stretched_ms(tick),
                pace=last_readings.encode(tick.readings(channels)),
                **soon,
                **_capabilities(tick),
            )
            row = store.append(broker.id, built.frame, cadence_ms)
            based = {"base_snapshot": row.id, "base_parts": counters.encode(built.parts)} if counted else {}
            measured = tick.measured(built, row.stored_ms - built.frame.at_ms)
            PollState.objects.filter(broker_id=broker.id).update(measures=costs.encode(measured), **based)
            _write_cadences(tick)
            if _unasked(tick):
                _write_events(broker.id, state.last_tick_ms or 0, [events.unasked(broker.name)])
            _write_events(broker.id, built.frame.at_ms, happened)
    except LostError:
        return None
    stale = tick.fresh_names or tick.consumers_changed or built.contested or built.missing
    if tick.refresh is RefreshUrgency.AT_ONCE:
        hasten(broker.id, now_ms())
    elif tick.refresh is RefreshUrgency.SOON or stale or _came_back(built, broker.id):
        least_ms = 0 if tick.refresh is RefreshUrgency.SOON else DEFINITIONS_SOON_MS
        soon_ms = max(least_ms, definitions_every_ms(tick.objects, tick.factor, changed=True))
        hasten(broker.id, max(now_ms(), state.definitions_ms + soon_ms))
    return row.id


def _stretched_ms(tick: PollContext) -> int:
    """Return the interval that follows from the broker's size, 0 where the one that was set is longer."""
    return tick.depth_every_ms if tick.depth_every_ms > tick.interval_ms else 0


def _write_cadences(tick: PollContext) -> None:
    """Tell readers of series how long a figure that is not in every snapshot stands."""
    intervals = cadences(tick.plan) if tick.plan else {}
    if intervals != tick.broker.read_every_ms:
        Broker.objects.filter(id=tick.broker.id).update(read_every_ms=intervals)


def store_failure(tick: PollContext, failure: Failure) -> PollOutcome:
    """Write down that a poll brought nothing, and why."""
    broker, state = tick.broker, tick.broker.poll_state
    ended_ms = now_ms()
    failures = state.failures + 1
    every_ms = max(tick.interval_ms, state.cadence_ms)
    wait_ms = retry_ms(every_ms, failures, failure.kind)
    remedy, later = failure.remedy, {}
    if wait_ms > every_ms:
        later = {"next_due_ms": tick.began_ms + wait_ms}
        remedy = f"{remedy} Warren retries every {wait_ms // 1000} s.".lstrip()
    unasked = _unasked(tick)
    # What it did while nobody asked is unknown: that it is unreachable is told anew.
    before = 0 if unasked else state.failures
    happened = events.reachability(broker.name, before, failures, failure.sentence, 0)
    try:
        with transaction.atomic():
            _take_claim(
                tick,
                last_tick_ms=ended_ms,
                failures=failures,
                failing_since_ms=state.failing_since_ms or ended_ms,
                error_kind=failure.kind,
                error_sentence=failure.sentence,
                error_remedy=remedy,
                **_doubted(tick, failure.kind),
                measures=costs.encode(tick.measured(None, None)),
                **later,
            )
            if unasked:
                _write_events(broker.id, state.last_tick_ms or 0, [events.unasked(broker.name)])
            _write_events(broker.id, ended_ms, happened)
    except LostError:
        return PollOutcome.LOST
    return PollOutcome.FAILED


def _unasked(tick: PollContext) -> bool:
    """Tell whether a broker that was unreachable was asked nothing for a while before this poll."""
    state = tick.broker.poll_state
    return state.failures >= 2 and tick.began_ms - (state.last_tick_ms or tick.began_ms) > UNASKED_MS


def _take_claim(tick: PollContext, **fields: object) -> None:
    """Write the outcome and end the claim in one statement, where the claim still holds. Raises LostError.

    It is lost when it ended by itself, and when the broker was edited or paused meanwhile: what was asked of
    yesterday's address is not stored under today's.
    """
    claimed = PollState.objects.filter(
        broker_id=tick.broker.id,
        broker__paused=False,
        broker__revision=tick.broker.revision,
        claim=tick.token,
        claimed_until_ms__gt=now_ms(),
    )
    if not claimed.update(claim="", claimed_until_ms=0, **fields):
        raise LostError


def _capabilities(tick: PollContext) -> dict[str, object]:
    check = tick.check
    if check is None:
        return {}
    current = tick.capabilities or check.capabilities
    if current == check.before and not check.looked:
        return {}
    return {
        "capabilities": encode(current),
        "capabilities_ms": check.looked_ms,
        "capabilities_revision": tick.broker.revision,
    }


def _doubted(tick: PollContext, kind: str) -> dict[str, object]:
    """Return what is known of a broker that brought nothing: what it can be asked may have changed with that.

    A slow one most likely is what it was: where it is not, its nodes' uptime will show it. What another cluster told
    says nothing of it.
    """
    if kind in {ErrorKind.TOO_SLOW, ErrorKind.OTHER_CLUSTER}:
        return _capabilities(tick)
    if tick.check is not None:
        tick.capabilities = doubted(tick.capabilities or tick.check.capabilities, tick.calls)
        return _capabilities(tick)
    cached = decode(tick.broker.poll_state.capabilities)
    return {"capabilities": encode(doubted(cached))} if cached is not None else {}


def _write_events(broker_id: int, at_ms: int, happened: Iterable[Event]) -> None:
    BrokerEvent.objects.bulk_create(
        [
            BrokerEvent(
                broker_id=broker_id,
                at_ms=at_ms,
                kind=event.kind,
                severity=event.severity,
                node=event.node[:255],
                sentence=event.sentence,
                detail=event.detail,
            )
            for event in happened
        ]
    )


def _came_back(built: BuiltSnapshot, broker_id: int) -> bool:
    """Tell whether a queue has figures that was found gone: its definition may be another now."""
    gone = cache_of(broker_id).gone(Kind.QUEUE)
    return bool(len(gone)) and bool(np.isin(gone, built.frame.table(Kind.QUEUE).slots).any())
