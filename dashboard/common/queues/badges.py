"""Chooses a queue's status badges from its state, backlog, open problems and firing alerts.

A queue never gets a green badge while it has a problem.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import lru_cache

import numpy as np

from brokers.alerts.models import Alert, AlertPhase
from brokers.core.arrays import Flags, Floats
from brokers.core.text.wording import format_quantity
from brokers.metrics.series.metrics import Kind
from dashboard.common.queues.arrays import BrokerQueues, Indices, QueueRows
from dashboard.common.queues.recent_steps import find_recent_actions
from dashboard.common.queues.state_names import STATE_BADGES, Badge, State
from dashboard.common.queues.states import get_state_by_rank, get_state_rank, get_state_ranks
from dashboard.common.queues.verdicts import FOUND_STATES, NO_VERDICT, QueueVerdict

# Consumers that are this far behind are not keeping up, even if the backlog is no longer growing.
_BEHIND_S = 30
_WEIGHTS = {"critical": 3, "warning": 2, "notice": 1}
_HEALTHY = frozenset({State.OK, State.IDLE, State.NEW})
_SLOW_CONSUMERS = frozenset(STATE_BADGES[state] for state in (State.BEHIND, State.STARVED, State.STALLED))
_CATCHING_UP = Badge("catching", "Catching up", "The backlog is shrinking.")
_LAGGING = Badge("behind", "Lagging", "Consumers are behind, and the backlog is not shrinking.")
DELETED = Badge("unknown", "Deleted", "The queue was just deleted. It will leave this list shortly.")
_POLLED = Badge("notice", "Polled", "The queue has no consumers, but clients are fetching messages.")
_BETWEEN_RUNS = Badge("queued", "Between runs", "Messages are waiting for the next poll or batch.")
_UNUSED = Badge("idle", "No consumers", "The queue has no consumers and no backlog.")
_UNCHECKED = Badge("unknown", "Not checked", "Problem detection is late or has failed.")
_ALERTS = {
    1: Badge("notice", "Rule firing", "An alert rule is firing for this queue."),
    2: Badge("warning", "Rule firing", "A warning alert rule is firing for this queue.", "warning"),
    3: Badge("critical", "Rule firing", "A critical alert rule is firing for this queue.", "critical"),
}


class ConsumerPresence(IntEnum):
    """How a queue is being consumed: by subscribers, by `basic.get` polling, or not at all.

    A queue that nobody consumes from is `UNATTENDED` if it has messages, and `EMPTY` otherwise.
    """

    SUBSCRIBED = 0
    EMPTY = 1
    POLLED = 2
    UNATTENDED = 3


@dataclass(frozen=True, slots=True)
class BadgeInputs:
    """The data that decides a queue's badges. `alert` is the worst firing alert's severity as a number, or 0."""

    is_behind: bool = False
    growth: float = math.nan
    verdict: QueueVerdict = NO_VERDICT
    stuck: int = 0
    alert: int = 0
    is_unchecked: bool = False
    attendance: ConsumerPresence = ConsumerPresence.SUBSCRIBED


def get_severity_weight(severity: str) -> int:
    """Return a number for sorting severities. Higher is worse."""
    return _WEIGHTS.get(severity, 0)


def flag_queues_with_old_backlog(ready: Floats, lag_s: Floats) -> Floats:
    """Return 1 for each queue with ready messages and at least 30 seconds of consumer lag, and 0 otherwise."""
    return ((ready > 0) & (lag_s >= _BEHIND_S)).astype(np.float64)


def classify_consumer_presence(metric: Callable[[str], Floats], is_stream: Flags) -> Floats:
    """Classify each queue as subscribed, polled, empty or unattended. Streams always count as subscribed."""
    # A peek counts as a delivery, so deliveries without acks only prove polling if the backlog is shrinking.
    is_polled = (metric("ack_rate") > 0) | (metric("unacked") > 0)
    is_polled |= (metric("deliver_rate") > 0) & (metric("growth") <= -1)
    without = np.where(
        metric("ready") > 0,
        np.where(is_polled, ConsumerPresence.POLLED, ConsumerPresence.UNATTENDED),
        ConsumerPresence.EMPTY,
    )
    return np.where((metric("consumers") == 0) & ~is_stream, without, ConsumerPresence.SUBSCRIBED).astype(np.float64)


def select_badges(state: State, concerns: BadgeInputs) -> tuple[Badge, ...]:
    """Return a queue's badges, worst first."""
    if state is State.STALE:
        return (STATE_BADGES[state],)
    verdict = concerns.verdict
    is_replaced = state in verdict.expected or (state is verdict.state and bool(verdict.badges or verdict.stuck))
    own = [] if is_replaced else [STATE_BADGES[state]]
    shown = [STATE_BADGES[State.DOWN]] if state is State.MINORITY else own
    extra = [badge for badge in verdict.badges if badge not in shown]
    if stuck := concerns.stuck or verdict.stuck:
        word = f"{format_quantity(stuck, 'consumer')} stuck"
        if state is State.STALLED:
            own = [replace(badge, word=word) for badge in own]
        else:
            says = "A consumer has reached its prefetch limit and is not acking."
            extra.append(Badge("warning", word, says, "warning"))
    if state is State.OK and concerns.attendance is ConsumerPresence.UNATTENDED:
        own = [] if _SLOW_CONSUMERS.intersection(extra) else [_BETWEEN_RUNS]
    elif state is State.OK and concerns.is_behind:
        own = [_CATCHING_UP if concerns.growth <= -1 else _LAGGING]
    elif state in _HEALTHY and (extra or concerns.alert):
        own = []
    elif state is State.OK and concerns.attendance is not ConsumerPresence.SUBSCRIBED:
        own = [_POLLED if concerns.attendance is ConsumerPresence.POLLED else _UNUSED]
    elif state is State.OK and concerns.is_unchecked:
        own = [_UNCHECKED]
    alerts = [_ALERTS[concerns.alert]] if concerns.alert else []
    # Among equals, the more specific badge comes first.
    ordered = [*own, *extra, *alerts] if state in {State.DOWN, State.MINORITY} else [*extra, *own, *alerts]
    if concerns.attendance is ConsumerPresence.UNATTENDED:
        # A state or problem can outlast the consumers that it describes.
        ordered = list(dict.fromkeys(STATE_BADGES[State.STOPPED] if one in _SLOW_CONSUMERS else one for one in ordered))
    return tuple(sorted(ordered, key=lambda badge: -get_severity_weight(badge.edge or badge.tone)))


def list_row_badges(rows: QueueRows, chosen: Indices) -> list[tuple[Badge, ...]]:
    columns = (
        get_state_ranks(rows),
        _flag_lagging_queues(rows),
        rows.get_metric("growth") <= -1,
        _get_consumer_presence(rows),
        get_alert_weights(rows),
        np.array([part.verdicts.is_unchecked for part in rows.parts])[rows.part],
    )
    inputs = np.array([column[chosen] for column in columns]).T
    is_unknown = np.isnan(rows.get_metric("ready")[chosen]).tolist()
    return [
        (DELETED,)
        if unknown and _flag_deleted_queues(rows)[row] == 1
        else _select_row_badges(own.tobytes(), _get_verdict(rows, row))
        for row, own, unknown in zip(chosen.tolist(), inputs, is_unknown, strict=True)
    ]


def _get_verdict(rows: QueueRows, row: int) -> QueueVerdict:
    part = rows.parts[int(rows.part[row])]
    return part.verdicts.get(int(part.table.slots[rows.local[row]]))


@lru_cache(maxsize=256)
def _select_row_badges(inputs: bytes, verdict: QueueVerdict) -> tuple[Badge, ...]:
    """The inputs are packed as bytes, because NaN doesn't equal itself and so can't be part of a cache key."""
    rank, is_behind, is_shrinking, presence, alert, is_unchecked = np.frombuffer(inputs).tolist()
    concerns = BadgeInputs(
        is_behind=bool(is_behind),
        growth=-is_shrinking,
        verdict=verdict,
        alert=0 if math.isnan(alert) else int(alert),
        is_unchecked=bool(is_unchecked),
        attendance=ConsumerPresence(int(presence)),
    )
    return select_badges(get_state_by_rank(int(rank)), concerns)


def compute_urgency_sort_keys(rows: QueueRows) -> Floats:
    """Return a sort key for each queue, based on its worst badge and then on its state."""
    rank = get_state_ranks(rows)
    by_rank = np.zeros(len(State) + 1)
    for number in range(1, len(by_rank)):
        badge = STATE_BADGES[get_state_by_rank(number)]
        by_rank[number] = get_severity_weight(badge.edge or badge.tone)
    # A finding's severity replaces that of its state, and an expected state has none.
    by_rank[[get_state_rank(state) or 0 for state in FOUND_STATES]] = 0
    is_expected = rank == rows.build_verdict_column(_rank_expected_state)
    concern = np.fmax.reduce(
        [
            rows.build_verdict_column(_weigh_verdict),
            get_alert_weights(rows),
            _flag_lagging_queues(rows) * (rank == get_state_rank(State.OK)),
        ]
    )
    state_weight = by_rank[rank.astype(np.intp)] * ~is_expected
    concern_weight = concern * rows.get_boolean_column("fresh")
    weight: Floats = np.maximum(state_weight, concern_weight)
    return weight * len(by_rank) + rank


def _rank_expected_state(verdict: QueueVerdict) -> int:
    return max((get_state_rank(state) or 0 for state in verdict.expected), default=0)


def _weigh_verdict(verdict: QueueVerdict) -> int:
    worst = select_badges(State.IDLE, BadgeInputs(verdict=verdict))[0]
    return get_severity_weight(worst.edge or worst.tone)


def _get_consumer_presence(rows: QueueRows) -> Floats:
    return rows.get_or_compute_numeric_column(
        "attendance",
        lambda _: classify_consumer_presence(
            rows.get_metric, rows.get_text_column("type").build_mask_of_matching_rows("stream".__eq__)
        ),
    )


def _flag_deleted_queues(rows: QueueRows) -> Floats:
    """Return 1 for each queue that Warren has just deleted, and NaN for the others."""

    def flag_deleted_queues_on_broker(part: BrokerQueues) -> Floats:
        names = find_recent_actions(part.broker_id, "queue.delete", part.snapshot.at_ms) if part.snapshot else {}
        objects = zip(part.table.slots.tolist(), part.table.objects, strict=True) if names else ()
        return part.arrange_by_row({slot: 1 for slot, queue in objects if (queue.vhost, queue.name) in names})

    return rows.get_or_compute_numeric_column(
        "deleted", lambda _: np.concatenate([flag_deleted_queues_on_broker(part) for part in rows.parts])
    )


def _flag_lagging_queues(rows: QueueRows) -> Floats:
    return rows.get_or_compute_numeric_column(
        "is_behind", lambda _: flag_queues_with_old_backlog(rows.get_metric("ready"), rows.get_metric("time_lag"))
    )


def get_alert_weights(rows: QueueRows) -> Floats:
    """Return the severity of each queue's worst firing alert, or NaN if it has none."""

    def build_column(_: QueueRows) -> Floats:
        live = [part.broker_id for part in rows.parts if part.snapshot is not None and part.fresh]
        weights = load_worst_alert_severities(live)
        columns = [part.arrange_by_row(weights.get(part.broker_id, {})) for part in rows.parts]
        return np.concatenate(columns) if columns else np.empty(0)

    return rows.get_or_compute_numeric_column("alerts", build_column)


def load_worst_alert_severities(broker_ids: list[int]) -> dict[int, dict[int, int]]:
    """Return each queue's worst firing severity by broker and queue ID, including silenced and suppressed alerts."""
    phases = (AlertPhase.FIRING, AlertPhase.RECOVERING)
    alerts = Alert.objects.filter(broker_id__in=broker_ids, kind=Kind.QUEUE.value, state__in=phases)
    worst: dict[int, dict[int, int]] = {}
    for broker_id, slot, severity in alerts.values_list("broker_id", "slot", "severity"):
        by_slot = worst.setdefault(broker_id, {})
        by_slot[slot] = max(by_slot.get(slot, 1), get_severity_weight(severity))
    return worst
