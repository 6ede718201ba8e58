"""Derives node, vhost, queue and dead-letter health from a broker's latest snapshot.

Each process caches one result per snapshot and shares it between all users. `dashboard.common.metrics.facts` then
filters the result by each user's permissions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from brokers.by_broker import BrokerCache
from brokers.health.dead_letter_sources import trace_dead_letter_growth
from brokers.health.dead_letters import DeadLetters, summarize_dead_letters
from brokers.health.details import decode_object_detail
from brokers.health.failures import QueueFailure, find_failing_queues
from brokers.health.filling import find_nearly_full_queues
from brokers.health.message_loss import compute_loss_rates
from brokers.health.models import NewestOnly
from brokers.health.nodes import FIGURES, NodeHealth, build_node_name_shortener
from brokers.health.outcomes import load_exit_history
from brokers.health.own_reads import find_queues_being_read_by_warren
from brokers.health.queues import (
    QueueGroup,
    find_stuck_consumers_per_queue,
    group_queues_by_consumer_problem,
    group_unhealthy_queues,
)
from brokers.lag.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.series.metrics import Kind

NAN = float("nan")


@dataclass(frozen=True, slots=True)
class VhostHealth:
    """A vhost's metrics and its counts of unhealthy queues.

    Rates are per second, and NaN means unknown. A queue is counted in at most one of these fields:

    - `down`: the number of queues that are down.
    - `losing`: the number of full queues that are losing messages.
    - `unconsumed`: the number of queues with a backlog and no consumers.
    - `trouble`: the worst consumer problem among all other queues, as (consumer state, number of queues).
    """

    slot: int
    name: str
    readable: bool | None = None
    queues: float = NAN
    ready: float = NAN
    unacked: float = NAN
    publish_rate: float = NAN
    ack_rate: float = NAN
    deliver_rate: float = NAN
    confirm_rate: float = NAN
    confirm_gap: float = NAN
    return_rate: float = NAN
    drop_rate: float = NAN
    unconsumed: int = 0
    losing: int = 0
    down: int = 0
    trouble: tuple[ConsumerState, int] | None = None


@dataclass(frozen=True, slots=True)
class HealthAnalysis:
    """The health of a broker's nodes, vhosts and queues in one snapshot.

    - `totals`: broker-wide gauges and rates, by name.
    - `lost`: the number of messages lost per second, by queue ID.
    - `filling`: the number of seconds until the queue is full, by queue ID.
    - `stuck`: the number of stuck consumers, by queue ID.
    - `held`: the IDs of queues that appear stalled or stuck only because Warren itself is reading their messages.
    - `failures`: the queues that are failing, looping or expiring, by queue ID.
    - `dead_letter_sources`: the IDs of the queues that recently fed a dead-letter queue, by that queue's ID.
    """

    nodes: tuple[NodeHealth, ...] = ()
    vhosts: tuple[VhostHealth, ...] = ()
    queues: tuple[QueueGroup, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    totals: Mapping[str, float] = field(default_factory=dict)
    lost: Mapping[int, float] = field(default_factory=dict)
    filling: Mapping[int, float] = field(default_factory=dict)
    stuck: Mapping[int, int] = field(default_factory=dict)
    held: frozenset[int] = frozenset()
    failures: Mapping[int, QueueFailure] = field(default_factory=dict)
    dead_letter_sources: Mapping[int, tuple[int, ...]] = field(default_factory=dict)

    @property
    def critical_failures(self) -> dict[int, bool]:
        """Whether each of `failures` is critical, by queue ID."""
        return {slot: failure.is_critical for slot, failure in self.failures.items()}


# Each broker's last analyzed snapshot and its analysis.
_analysed: BrokerCache[tuple[LatestSnapshot, HealthAnalysis]] = BrokerCache()


def analyze_snapshot(snapshot: LatestSnapshot) -> HealthAnalysis:
    """Return the cached health analysis of a snapshot, computing it on first use."""
    cached = _analysed.get(snapshot.broker_id)
    if cached is not None and cached[0] is snapshot:
        return cached[1]
    intended, slots = _load_queues_allowed_to_drop_messages(snapshot.broker_id), snapshot.table(Kind.QUEUE).slots
    lost = compute_loss_rates(snapshot, intended, {} if cached is None else cached[1].lost)
    filling = {row: seconds for row, seconds in find_nearly_full_queues(snapshot, intended).items() if row not in lost}
    held = find_queues_being_read_by_warren(snapshot)
    failures = find_failing_queues(snapshot, intended)
    troubles = group_unhealthy_queues(
        snapshot, group_queues_by_consumer_problem(snapshot), lost, filling, held, failures
    )
    dead_letters, sources = _trace_dead_letters(snapshot, troubles)
    vhosts = snapshot.table(Kind.VHOST)
    analysis = HealthAnalysis(
        nodes=_build_node_summaries(snapshot.table(Kind.NODE)),
        vhosts=tuple(_build_vhost_health(snapshot, row, troubles) for row in range(len(vhosts.slots))),
        queues=troubles,
        lost={int(slots[row]): rate for row, rate in lost.items()},
        filling={int(slots[row]): seconds for row, seconds in filling.items()},
        stuck={
            int(slots[row]): len(names)
            for row, names in find_stuck_consumers_per_queue(snapshot).items()
            if row not in held
        },
        held=frozenset(int(slots[row]) for row in held),
        failures=failures,
        dead_letters=dead_letters,
        dead_letter_sources=sources,
        totals={name: float(values[0]) for name, values in snapshot.table(Kind.BROKER).columns.items() if len(values)},
    )
    _analysed[snapshot.broker_id] = (snapshot, analysis)
    return analysis


def _trace_dead_letters(
    snapshot: LatestSnapshot, troubles: Sequence[QueueGroup]
) -> tuple[tuple[DeadLetters, ...], dict[int, tuple[int, ...]]]:
    """Return each vhost's dead-letter summary, and the sources of each growing dead-letter queue."""
    summaries = summarize_dead_letters(snapshot)
    grown = {slot: count for summary in summaries for slot, count in summary.grown_by_slot.items()}
    if not grown:
        return summaries, {}
    reported = {slot for group in troubles if group.state is not ConsumerState.STARVED for slot in group.members}
    traced = trace_dead_letter_growth(load_exit_history(snapshot), grown, reported)
    notices = frozenset(slot for slot, growth in traced.items() if not growth.needs_warning)
    return (
        tuple(replace(summary, notices=notices.intersection(summary.grown_by_slot)) for summary in summaries),
        {slot: growth.sources for slot, growth in traced.items() if growth.sources},
    )


def clear_analysis_cache(broker_id: int) -> None:
    """Discard a broker's cached analysis. Call this when an input other than the snapshot changes."""
    _analysed.evict(broker_id)


def get_cached_dead_letter_totals(broker_id: int) -> tuple[int, tuple[DeadLetters, ...]]:
    """Return the timestamp and dead-letter totals of the most recently analyzed snapshot.

    Return `(0, ())` if no analysis is cached for the broker.
    """
    cached = _analysed.get(broker_id)
    return (0, ()) if cached is None else (cached[0].at_ms, cached[1].dead_letters)


def _build_node_summaries(table: LatestMetrics) -> tuple[NodeHealth, ...]:
    short = build_node_name_shortener(node.name for node in table.objects)
    return tuple(_build_node_summary(table, row, short) for row in range(len(table.objects)))


def _build_node_summary(table: LatestMetrics, row: int, short: Callable[[str], str]) -> NodeHealth:
    node = table.objects[row]
    detail = decode_object_detail(node.detail, NodeDetail)
    return NodeHealth(
        slot=node.slot,
        name=node.name,
        partitions=detail.partitions,
        rabbitmq_version=detail.rabbitmq_version or "",
        erlang_version=detail.erlang_version or "",
        short=short(node.name),
        **{name: float(table.get_metric_values(name)[row]) for name in FIGURES},
    )


_VHOST_FIGURES = (
    *("queues", "ready", "unacked", "publish_rate", "ack_rate", "deliver_rate"),
    *("confirm_rate", "confirm_gap", "return_rate", "drop_rate"),
)


_OTHERS = frozenset({ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND})


def _build_vhost_health(snapshot: LatestSnapshot, row: int, troubles: Sequence[QueueGroup]) -> VhostHealth:
    vhost = snapshot.table(Kind.VHOST).objects[row]
    detail = decode_object_detail(vhost.detail, VhostDetail)
    figures = {name: float(get_metric_column(snapshot, Kind.VHOST, name)[row]) for name in _VHOST_FIGURES}
    own = [group for group in troubles if group.vhost == vhost.name]
    running = [group for group in own if not group.broken]
    others = Counter[ConsumerState]()
    for group in running:
        if group.state in _OTHERS and not group.is_losing_messages:
            others[group.state] += group.queues
    return VhostHealth(
        vhost.slot,
        vhost.name,
        detail.readable,
        **figures,
        unconsumed=sum(
            group.queues for group in running if group.state is ConsumerState.STOPPED and not group.is_losing_messages
        ),
        down=sum(group.queues for group in own if group.broken),
        losing=sum(group.queues for group in running if group.is_losing_messages),
        trouble=max(others.items(), default=None),
    )


def _load_queues_allowed_to_drop_messages(broker_id: int) -> frozenset[tuple[str, str]]:
    """Return the (vhost, name) of each queue that is meant to keep only its newest messages."""
    return frozenset(NewestOnly.objects.filter(broker_id=broker_id).values_list("vhost", "name"))
