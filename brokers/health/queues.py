"""Queues that are in trouble, found among all queues of a broker and grouped by vhost. Works on one snapshot alone."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.health.details import decoded, traits
from brokers.health.queue_capacity import Limit, full
from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.measures.current_values import column
from brokers.registry.details import QueueDetail
from brokers.series.current import aligned
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind

# Of the queues of a group, the slots of so many are kept, the largest: their history tells since when they are so.
SLOTS_KEPT = 32
# What is told of the past is worth telling from so long ago on.
_PAST_S = 120
# Up to this many filling or stuck queues of a vhost are reported one by one.
_LISTED_SINGLY = 10
TROUBLES = (ConsumerState.STOPPED, ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND)


@dataclass(frozen=True, slots=True)
class QueueGroup:
    """The queues of one vhost that are in the same trouble: they don't run, lose messages, or their consumers are in
    one state.

    `messages` is what they hold together: of queues without a consumer what is ready, else unacknowledged ones too.
    `largest` is the queue that holds most, or loses most; `seen`, `stream` and `full` are of that one. `lost_rate` is
    how many messages a second they lose together, NaN where the group is about their consumers. `hour_ago` is what the
    same queues held `hour_span_s` seconds before, None where that is unknown.

    `members` has the slots of all its queues. `full_in_s` is when the first of them (then `largest`) reaches `limit`.
    `stuck` names the stuck consumers of `largest`.
    """

    state: ConsumerState | None
    vhost: str
    vhost_slot: int
    queues: int
    messages: float
    largest: str
    largest_messages: float
    seen: QueueSigns = field(default_factory=QueueSigns)
    stream: bool = False
    full: Limit | None = None
    lost_rate: float = math.nan
    slots: tuple[int, ...] = ()
    hour_ago: float | None = None
    hour_span_s: float = 0
    broken: bool = False
    members: frozenset[int] = frozenset()
    full_in_s: float | None = None
    limit: Limit | None = None
    stuck: tuple[str, ...] = ()

    @property
    def loses(self) -> bool:
        """Its queues are full and lose messages."""
        return not math.isnan(self.lost_rate)


def in_trouble(snapshot: LatestSnapshot) -> dict[ConsumerState, NDArray[np.intp]]:
    """Return, of each state that is a trouble, the rows of the queues that are in it (of the present's queue table).

    A queue without a consumer is left out where it needs none: dead-letter queues, streams, and queues in which
    messages only wait for their time.
    """
    table = snapshot.table(Kind.QUEUE)
    named = table.column("consumer_state")
    by_state = {state: np.flatnonzero(named == state) for state in TROUBLES}
    # Of a queue that has only just been seen its figures must do.
    stopped = np.where(np.isnan(named), table.column("consumers") == 0, named == ConsumerState.STOPPED)
    with np.errstate(invalid="ignore"):
        rows = np.flatnonzero(stopped & (table.column("ready") > 0))
    needs = [traits(table.objects[row]).needs_consumer for row in rows.tolist()]
    by_state[ConsumerState.STOPPED] = rows[np.array(needs, dtype=np.bool_)]
    paused = {row for rows in by_state.values() for row in rows.tolist() if traits(table.objects[row]).paused}
    return {state: rows[~np.isin(rows, list(paused))] for state, rows in by_state.items()} if paused else by_state


def groups(
    snapshot: LatestSnapshot,
    states: Mapping[ConsumerState, NDArray[np.intp]],
    lost: Mapping[int, float],
    filling: Mapping[int, float],
    held: frozenset[int],
) -> tuple[QueueGroup, ...]:
    """Return the queues of a broker that are in trouble, a group for each kind of trouble and vhost.

    `states` comes from `in_trouble`, `lost` from `loss_rates`, `filling` from `filling_queues`. A queue is only in the
    first group that applies: down, losing messages, filling up, its consumer state. Stuck consumers are reported in
    addition, unless the whole queue is stalled. Rows in `held` (see `held_by_warren`) are neither stalled nor stuck.
    """
    objects = snapshot.table(Kind.QUEUE).objects
    broken = {row for row, queue in enumerate(objects) if traits(queue).broken}
    troubles = [
        _group(snapshot, vhost, rows, broken=True) for vhost, rows in by_vhost(snapshot, sorted(broken)).items()
    ]
    lost = {row: rate for row, rate in lost.items() if row not in broken}
    troubles += [_group(snapshot, vhost, rows, lost=lost) for vhost, rows in by_vhost(snapshot, lost).items()]
    filling = {row: seconds for row, seconds in filling.items() if row not in broken and row not in lost}
    troubles += [_filling(snapshot, vhost, rows, filling) for vhost, rows in _singly(snapshot, filling)]
    reported = {*broken, *lost, *filling, *held}
    for state, rows in states.items():
        others = by_vhost(snapshot, (row for row in rows.tolist() if row not in reported))
        troubles += [_group(snapshot, vhost, own, state=state) for vhost, own in others.items()]
    stuck = stuck_rows(snapshot).keys() - broken - held - set(states[ConsumerState.STALLED].tolist())
    troubles += [_stuck(snapshot, vhost, rows) for vhost, rows in _singly(snapshot, sorted(stuck))]
    return tuple(troubles)


def stuck_rows(snapshot: LatestSnapshot) -> dict[int, tuple[str, ...]]:
    """Return the names of stuck consumers by row of the queue table.

    They are detected along with the definitions, so a queue that has no unacked messages any more is left out.
    """
    table = snapshot.table(Kind.QUEUE)
    rows = np.flatnonzero((table.column("unacked") > 0) & (table.column("consumers") > 0)).tolist()
    return {row: names for row in rows if (names := traits(table.objects[row]).stuck)}


def narrow(snapshot: LatestSnapshot, group: QueueGroup, row: int, lost: float, full_in_s: float | None) -> QueueGroup:
    """Return a group for just one of its queues, given that queue's loss rate and time until full."""
    if group.stuck:
        return _stuck(snapshot, group.vhost, [row])
    if full_in_s is not None and group.full_in_s is not None:
        return _filling(snapshot, group.vhost, [row], {row: full_in_s})
    if group.loses:
        return _group(snapshot, group.vhost, [row], lost={row: lost})
    return _group(snapshot, group.vhost, [row], state=group.state, broken=group.broken)


def _singly(snapshot: LatestSnapshot, rows: Iterable[int]) -> list[tuple[str, list[int]]]:
    return [
        (vhost, part)
        for vhost, own in by_vhost(snapshot, rows).items()
        for part in ([own] if len(own) > _LISTED_SINGLY else [[row] for row in own])
    ]


def _filling(snapshot: LatestSnapshot, vhost: str, rows: list[int], seconds: Mapping[int, float]) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    first = min(rows, key=seconds.__getitem__)
    return replace(
        _group(snapshot, vhost, [first]),
        queues=len(rows),
        members=frozenset(table.slots[rows].tolist()),
        full_in_s=seconds[first],
        limit=traits(table.objects[first]).loses_above,
    )


def _stuck(snapshot: LatestSnapshot, vhost: str, rows: list[int]) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    group = _group(snapshot, vhost, rows)
    largest = next(table.objects[row] for row in rows if table.objects[row].name == group.largest)
    return replace(group, state=None, stuck=traits(largest).stuck)


def by_vhost(snapshot: LatestSnapshot, rows: Iterable[int]) -> dict[str, list[int]]:
    """Return rows of the queue table by the vhost that they are in."""
    objects = snapshot.table(Kind.QUEUE).objects
    grouped: dict[str, list[int]] = {}
    for row in rows:
        grouped.setdefault(objects[row].vhost, []).append(row)
    return grouped


def _group(
    snapshot: LatestSnapshot,
    vhost: str,
    rows: list[int],
    *,
    state: ConsumerState | None = None,
    lost: Mapping[int, float] | None = None,
    broken: bool = False,
) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    alone = state is ConsumerState.STOPPED
    depths = table.column("ready")[rows] if alone else np.nan_to_num(column(snapshot, Kind.QUEUE, "total")[rows])
    rates = None if lost is None else np.array([lost[row] for row in rows])
    order = np.argsort(-(depths if rates is None else rates), kind="stable")
    largest = rows[int(order[0])]
    detail = decoded(table.objects[largest].detail, QueueDetail)
    signs = QueueSigns(
        **{name: float(column(snapshot, Kind.QUEUE, name)[largest]) for name in QueueSigns.__dataclass_fields__}
    )
    before, span_s = _before(snapshot, table.slots[rows]) if alone else (None, 0.0)
    named = table.column("consumer_state")[largest]
    return QueueGroup(
        state=state if state is not None or np.isnan(named) else ConsumerState(int(named)),
        vhost=vhost,
        vhost_slot=next((entry.slot for entry in snapshot.table(Kind.VHOST).objects if entry.name == vhost), -1),
        queues=len(rows),
        messages=float(depths.sum()),
        largest=table.objects[largest].name,
        largest_messages=float(depths[order[0]]),
        seen=signs,
        stream=detail.type == "stream",
        full=full(detail, signs.ready, float(table.column("message_bytes")[largest]), loses=rates is not None),
        lost_rate=math.nan if rates is None else float(rates.sum()),
        slots=tuple(table.slots[np.array(rows)[order[:SLOTS_KEPT]]].tolist()),
        hour_ago=before,
        hour_span_s=span_s,
        broken=broken,
        members=frozenset(table.slots[rows].tolist()),
    )


def _before(snapshot: LatestSnapshot, slots: NDArray[np.uint32]) -> tuple[float | None, float]:
    """Return what queues held when the hour began, and how long ago that is in seconds."""
    if not snapshot.spark_frames:
        return None, 0.0
    first = snapshot.spark_frames[0]
    span_s = (snapshot.at_ms - first.at_ms) / 1000
    ready = aligned(first.table(Kind.QUEUE), slots, "ready")
    return (float(np.nansum(ready)) if span_s >= _PAST_S and not np.isnan(ready).all() else None), span_s
