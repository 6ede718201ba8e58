"""Reports how messages recently left individual queues, and where the failed ones went."""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, fields

import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.metrics.exits.counts import ExitCounts, count_exits
from brokers.metrics.exits.failure_state import find_loop_start
from brokers.metrics.exits.ledger import MIN_READINGS, Ledger, build_ledger, find_publishers
from brokers.metrics.exits.readings import Reading, load_readings
from brokers.metrics.exits.routes import ExitRoutes, get_exit_routes
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind


@dataclass(frozen=True, slots=True)
class Outcomes:
    """One queue's numbers of messages by outcome in the last `span_s` seconds (see `ExitCounts`). NaN is unknown."""

    span_s: float = math.nan
    acked: float = math.nan
    requeued: float = math.nan
    rejected: float = math.nan
    retried: float = math.nan
    moved: float = math.nan
    expired: float = math.nan
    over_delivery_limit: float = math.nan
    over_length_limit: float = math.nan
    other: float = math.nan
    # The names of the queues that receive them.
    dead_letter_queues: tuple[str, ...] = ()
    error_queues: tuple[str, ...] = ()
    retry_queues: tuple[str, ...] = ()
    dead_letter_exchange: str | None = None
    loses_dead_letters: bool = False

    @property
    def failed(self) -> float:
        """The deliveries that are known to have failed, other than by a requeue."""
        return float(np.nansum([self.rejected, self.retried, self.moved, self.over_delivery_limit]))


@dataclass(frozen=True, slots=True)
class ExitHistory:
    """Everything that is needed to account for the messages of a snapshot's queues."""

    readings: Sequence[Reading]
    routes: ExitRoutes
    publishers: Mapping[int, list[int]]

    def build_ledger(self, slots: Collection[int]) -> Ledger | None:
        """Return the ledger of some queues, or None if there are no queues or too few readings."""
        if not slots or len(self.readings) < MIN_READINGS:
            return None
        return build_ledger(self.readings, self.routes, np.array(sorted(slots), dtype=np.uint32), self.publishers)

    def list_names(self, slots: Collection[int]) -> tuple[str, ...]:
        return tuple(sorted({self.routes.queues[slot].name for slot in slots}))


_histories: BrokerCache[tuple[LatestSnapshot, ExitHistory]] = BrokerCache()
# A snapshot, the outcomes computed for it, and the queues whose outcomes were requested.
_outcomes: BrokerCache[tuple[LatestSnapshot, dict[int, Outcomes], set[int]]] = BrokerCache()
_COUNTS = tuple(member.name for member in fields(ExitCounts) if member.name != "start")


def load_exit_history(snapshot: LatestSnapshot) -> ExitHistory:
    cached = _histories.get(snapshot.broker_id)
    if cached is None or cached[0] is not snapshot:
        readings = load_readings(snapshot.broker_id, snapshot.at_ms)
        routes = get_exit_routes(snapshot.broker_id, snapshot.table(Kind.QUEUE).objects)
        history = ExitHistory(readings, routes, find_publishers(readings, routes))
        cached = _histories[snapshot.broker_id] = snapshot, history
    return cached[1]


def get_queue_outcomes(snapshot: LatestSnapshot | None, slot: int) -> Outcomes:
    """Return one queue's outcomes. They are computed once per snapshot."""
    if snapshot is None or snapshot.table(Kind.QUEUE).find_row(slot) is None:
        return Outcomes()
    cached = _outcomes.get(snapshot.broker_id)
    if cached is None or cached[0] is not snapshot:
        # Open pages request the same queues after every poll, and computing them together is many times faster.
        table, requested = snapshot.table(Kind.QUEUE), {slot, *(cached[2] if cached else ())}
        slots = [other for other in requested if table.find_row(other) is not None]
        cached = _outcomes[snapshot.broker_id] = snapshot, compute_outcomes(load_exit_history(snapshot), slots), set()
    cached[2].add(slot)
    if slot not in cached[1]:
        cached[1].update(compute_outcomes(load_exit_history(snapshot), [slot]))
    return cached[1][slot]


def compute_outcomes(history: ExitHistory, slots: Collection[int], *, of_loops: bool = False) -> dict[int, Outcomes]:
    """Return outcomes by queue ID. With `of_loops`, they cover the period over which a loop is judged."""
    ledger = history.build_ledger(slots)
    if ledger is None:
        return {slot: _add_destinations(history, slot, {}) for slot in slots}
    counts = count_exits(ledger, find_loop_start(ledger) if of_loops else None)
    shared = {
        slot
        for target, found in history.publishers.items()
        if len(found) > 1 and not history.routes.get_settings(target).detail.waits
        for slot in found
    }
    outcomes = {}
    for column, slot in enumerate(ledger.slots.tolist()):
        values = {name: float(getattr(counts, name)[column]) for name in _COUNTS}
        unknown = _list_unknown_outcomes(ledger, column, values)
        if slot in shared and not values["moved"]:
            unknown.append("moved")
        outcomes[slot] = _add_destinations(history, slot, values | dict.fromkeys(unknown, math.nan))
    return outcomes


def _list_unknown_outcomes(ledger: Ledger, column: int, values: Mapping[str, float]) -> list[str]:
    if not ledger.is_known[column]:
        return list(values)
    own = ledger.settings[column]
    is_blind = ledger.receives_dead_letters[column] or not ledger.has_inflow_count[column]
    is_open = is_blind or values["other"] > 0
    possible = {
        "expired": is_open and own.ttl_s < math.inf,
        "over_length_limit": is_open and (own.max_length < math.inf or own.has_byte_limit),
        "other": is_blind,
    }
    return [name for name, is_possible in possible.items() if is_possible and not values[name]]


def _add_destinations(history: ExitHistory, slot: int, values: Mapping[str, float]) -> Outcomes:
    routes = history.routes
    has_moved = values.get("moved", 0) > 0
    candidates = history.publishers.items()
    published_to = {target for target, found in candidates if found == [slot] or (has_moved and slot in found)}
    delays = {target for target in published_to if routes.get_settings(target).detail.waits}
    return Outcomes(
        **values,
        dead_letter_queues=history.list_names(routes.targets.get(slot, ())),
        error_queues=history.list_names(published_to - delays),
        retry_queues=history.list_names(delays.union(routes.retry_queues.get(slot, ()))),
        dead_letter_exchange=routes.get_settings(slot).exchange,
        loses_dead_letters=routes.get_settings(slot).loses_dead_letters,
    )
