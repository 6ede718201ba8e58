"""The badges that pages show for a queue: its state, refined by its backlog, open problems and firing alerts.

The API reports only the state. A badge may be more specific, and is never green while something is wrong.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import IntEnum

import numpy as np

from brokers.alerts.models import Alert, AlertPhase
from brokers.health.analysis import analyse
from brokers.health.filling import CRITICAL_S
from brokers.series.metrics import Kind
from dashboard.queries.queues.arrays import BrokerPart, Flags, Floats, Rows
from dashboard.queries.queues.recent_steps import recent_steps
from dashboard.queries.queues.states import STATE_BADGES, Badge, State, rank_of, ranks, state_at
from dashboard.queries.wording import number_of

# Consumers that are this far behind are not keeping up, even if the backlog is no longer growing.
_BEHIND_S = 30
_WEIGHTS = {"critical": 3, "warning": 2, "notice": 1}
_HEALTHY = frozenset({State.OK, State.IDLE, State.NEW})
_CATCHING_UP = Badge("catching", "Catching up", "The backlog is shrinking.")
_LAGGING = Badge("behind", "Lagging", "Consumers are behind, and the backlog is not shrinking.")
DELETED = Badge("unknown", "Deleted", "The queue was just deleted. It will leave this list shortly.")
_POLLED = Badge("notice", "Polled", "The queue has no consumers, but clients are fetching messages.")
_UNUSED = Badge("idle", "No consumers", "The queue has no consumers and no backlog.")
_ALERTS = {
    1: Badge("notice", "Alert firing", "An alert is firing for this queue."),
    2: Badge("warning", "Alert firing", "A warning alert is firing for this queue.", "warning"),
    3: Badge("critical", "Alert firing", "A critical alert is firing for this queue.", "critical"),
}


class Attendance(IntEnum):
    """Who takes a queue's messages. All but the first value describe a queue without consumers."""

    SUBSCRIBED = 0
    EMPTY = 1
    POLLED = 2
    UNATTENDED = 3


@dataclass(frozen=True, slots=True)
class Concerns:
    """What the state doesn't cover. `alert` is the weight of the worst firing alert, 0 if there is none."""

    is_behind: bool = False
    growth: float = math.nan
    full_in_s: float = math.nan
    stuck: int = 0
    alert: int = 0
    attendance: Attendance = Attendance.SUBSCRIBED


def weight_of(severity: str) -> int:
    """Return a number that sorts severities: higher is worse."""
    return _WEIGHTS.get(severity, 0)


def is_behind(ready: Floats, lag_s: Floats) -> Floats:
    """Return 1 for each queue with a backlog that is old enough to matter, and 0 for the others."""
    return ((ready > 0) & (lag_s >= _BEHIND_S)).astype(np.float64)


def attendance(metric: Callable[[str], Floats], is_stream: Flags) -> Floats:
    """Return each queue's Attendance. Streams need no consumers."""
    # A peek counts as a delivery, so deliveries without acks only prove polling if the backlog is shrinking.
    is_polled = (metric("ack_rate") > 0) | ((metric("deliver_rate") > 0) & (metric("growth") <= -1))
    without = np.where(
        metric("ready") > 0, np.where(is_polled, Attendance.POLLED, Attendance.UNATTENDED), Attendance.EMPTY
    )
    return np.where((metric("consumers") == 0) & ~is_stream, without, Attendance.SUBSCRIBED).astype(np.float64)


def badges_of(state: State, concerns: Concerns) -> tuple[Badge, ...]:
    """Return a queue's badges, worst first."""
    if state is State.STALE:
        return (STATE_BADGES[state],)
    extra = []
    own = [STATE_BADGES[state]]
    if not math.isnan(concerns.full_in_s):
        tone = "critical" if concerns.full_in_s <= CRITICAL_S else "warning"
        minutes = max(1, round(concerns.full_in_s / 60))
        extra.append(Badge(tone, f"Full in {minutes} min", "The queue is about to reach its length limit.", tone))
    if concerns.stuck:
        word = f"{number_of(concerns.stuck, 'consumer')} stuck"
        if state is State.STALLED:
            own = [replace(own[0], word=word)]
        else:
            says = "A consumer has reached its prefetch limit and is not acking."
            extra.append(Badge("warning", word, says, "warning"))
    if state is State.OK and concerns.attendance is Attendance.UNATTENDED:
        own = [STATE_BADGES[State.STOPPED]]
    elif state is State.OK and concerns.is_behind:
        own = [_CATCHING_UP if concerns.growth <= -1 else _LAGGING]
    elif state in _HEALTHY and (extra or concerns.alert):
        own = []
    elif state is State.OK and concerns.attendance is not Attendance.SUBSCRIBED:
        own = [_POLLED if concerns.attendance is Attendance.POLLED else _UNUSED]
    alerts = [_ALERTS[concerns.alert]] if concerns.alert else []
    # Among equals, the more specific badge comes first.
    ordered = [*own, *extra, *alerts] if state in {State.DOWN, State.MINORITY} else [*extra, *own, *alerts]
    return tuple(sorted(ordered, key=lambda badge: -weight_of(badge.edge or badge.tone)))


def row_badges(rows: Rows, row: int) -> tuple[Badge, ...]:
    """Return the badges of one queue in a list."""
    if math.isnan(rows.figure("ready")[row]) and _deleted(rows)[row] == 1:
        return (DELETED,)
    concerns = Concerns(
        is_behind=bool(_behind(rows)[row]),
        growth=float(rows.figure("growth")[row]),
        full_in_s=float(_by_slot(rows, "filling")[row]),
        stuck=int(np.nan_to_num(_by_slot(rows, "stuck")[row])),
        alert=int(np.nan_to_num(_by_slot(rows, "alerts")[row])),
        attendance=Attendance(int(_attendance(rows)[row])),
    )
    return badges_of(state_at(int(ranks(rows)[row])), concerns)


def urgency(rows: Rows) -> Floats:
    """Return a number for each queue that sorts by its worst badge, and then by its state."""
    rank = ranks(rows)
    by_rank = np.zeros(len(State) + 1)
    for number in range(1, len(by_rank)):
        badge = STATE_BADGES[state_at(number)]
        by_rank[number] = weight_of(badge.edge or badge.tone)
    full_in_s = _by_slot(rows, "filling")
    concern = np.fmax.reduce(
        [
            np.where(full_in_s <= CRITICAL_S, weight_of("critical"), (full_in_s > 0) * weight_of("warning")),
            (_by_slot(rows, "stuck") > 0) * weight_of("warning"),
            _by_slot(rows, "alerts"),
            _behind(rows) * (rank == rank_of(State.OK)),
            ((_attendance(rows) == Attendance.UNATTENDED) & (rank == rank_of(State.OK))) * weight_of("warning"),
        ]
    )
    weight: Floats = np.maximum(by_rank[rank.astype(np.intp)], concern * rows.flag("fresh"))
    return weight * len(by_rank) + rank


def _attendance(rows: Rows) -> Floats:
    return rows.kept("attendance", lambda _: attendance(rows.figure, rows.text("type").where("stream".__eq__)))


def _deleted(rows: Rows) -> Floats:
    """Return 1 for each queue that Warren has just deleted, and NaN for the others."""

    def of_broker(part: BrokerPart) -> Floats:
        names = recent_steps(part.broker_id, "queue.delete", part.snapshot.at_ms) if part.snapshot else {}
        objects = zip(part.table.slots.tolist(), part.table.objects, strict=True) if names else ()
        return _spread(part, {slot: 1 for slot, queue in objects if (queue.vhost, queue.name) in names})

    return rows.kept("deleted", lambda _: np.concatenate([of_broker(part) for part in rows.parts]))


def _behind(rows: Rows) -> Floats:
    return rows.kept("is_behind", lambda _: is_behind(rows.figure("ready"), rows.figure("time_lag")))


def _by_slot(rows: Rows, name: str) -> Floats:
    """Return `filling`, `stuck` or `alerts` as a column, with NaN for the queues that are not affected."""

    def build(_: Rows) -> Floats:
        live = [(part, part.snapshot) for part in rows.parts if part.snapshot is not None and part.fresh]
        if name == "alerts":
            values = alert_weights([part.broker_id for part, _ in live])
        else:
            values = {part.broker_id: getattr(analyse(snapshot), name) for part, snapshot in live}
        columns = [_spread(part, values.get(part.broker_id, {})) for part in rows.parts]
        return np.concatenate(columns) if columns else np.empty(0)

    return rows.kept(name, build)


def _spread(part: BrokerPart, by_slot: Mapping[int, float]) -> Floats:
    column = np.full(len(part.table.slots), np.nan)
    for slot, value in by_slot.items():
        if (row := part.table.row(slot)) is not None:
            column[row] = value
    return column[part.visible]


def alert_weights(broker_ids: list[int], queue_name: str | None = None) -> dict[int, dict[int, int]]:
    """Return the weight of the worst firing alert, by broker and queue slot. Silenced and suppressed alerts count."""
    phases = (AlertPhase.FIRING, AlertPhase.RECOVERING)
    alerts = Alert.objects.filter(broker_id__in=broker_ids, kind=Kind.QUEUE.value, state__in=phases)
    if queue_name is not None:
        alerts = alerts.filter(object=queue_name)
    worst: dict[int, dict[int, int]] = {}
    for broker_id, slot, severity in alerts.values_list("broker_id", "slot", "severity"):
        by_slot = worst.setdefault(broker_id, {})
        by_slot[slot] = max(by_slot.get(slot, 1), weight_of(severity))
    return worst
