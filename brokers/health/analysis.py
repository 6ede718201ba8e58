"""Derives node, vhost, queue and dead-letter health from a broker's latest snapshot.

Each process caches one result per snapshot and shares it between all users. `dashboard.common.metrics.facts` then
filters the result by each user's permissions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from brokers import clock
from brokers.by_broker import BrokerCache
from brokers.health.dead_letter_sources import trace_dead_letter_growth
from brokers.health.dead_letters import DeadLetters, summarize_dead_letters
from brokers.health.details import get_queue_traits
from brokers.health.failures import QueueFailure
from brokers.health.nodes import NodeHealth
from brokers.health.outcomes import load_exit_history
from brokers.health.queue_checks import QueueChecks
from brokers.health.queues import (
    QueueGroup,
)
from brokers.health.steps import Step
from brokers.health.summary import NAN, VhostHealth, _build_node_summaries, _build_vhost_health
from brokers.lag.exits.failure_state import FailureState
from brokers.lag.state import ConsumerState
from brokers.periodic.parts import PartRun
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind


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
    - `failed`: the steps whose results are missing.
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
    failed: frozenset[str] = frozenset()
    # `queues`, by the step that found them.
    groups: Mapping[Step, Sequence[QueueGroup]] = field(default_factory=dict)

    def list_queues(self, step: Step) -> list[int]:
        """Return the IDs of the queues that a step found, except those that a more serious problem explains."""
        return [slot for group in self.groups[step] for slot in group.members]


class _CachedAnalysis(NamedTuple):
    snapshot: LatestSnapshot
    analysis: HealthAnalysis
    # The result of the last message loss check that succeeded, which the next one builds on.
    lost: Mapping[int, float]
    created_s: float


# No lock guards this cache, because a step that hangs would block every reader.
_analysed: BrokerCache[_CachedAnalysis] = BrokerCache()
# An incomplete analysis is repeated after this time, even without a new poll.
_RETRY_S = 30


def analyze_snapshot(snapshot: LatestSnapshot) -> HealthAnalysis:
    """Return the cached health analysis of a snapshot, computing it on first use."""
    cached = _analysed.get(snapshot.broker_id)
    if cached is not None and cached.snapshot is snapshot:
        is_retry_due = cached.analysis.failed and clock.monotonic() - cached.created_s >= _RETRY_S
        if not is_retry_due:
            return cached.analysis
    lost = cached.lost if cached else {}
    analysis = _run_steps(snapshot, lost)
    if Step.MESSAGE_LOSS not in analysis.failed:
        lost = analysis.lost
    _analysed[snapshot.broker_id] = _CachedAnalysis(snapshot, analysis, lost, clock.monotonic())
    return analysis


def _run_steps(snapshot: LatestSnapshot, lost_before: Mapping[int, float]) -> HealthAnalysis:
    run = PartRun(snapshot.broker_id)
    checks = QueueChecks(snapshot, lost_before)
    groups = checks.group_unhealthy_queues(run)
    troubles = tuple(group for own in groups.values() for group in own)
    traced = run.call(Step.DEAD_LETTERS, lambda: _trace_dead_letters(snapshot, troubles), default=None)
    vhosts = snapshot.table(Kind.VHOST).objects
    dead_letters, sources = traced or (tuple(DeadLetters(vhost.name, queues=0, messages=NAN) for vhost in vhosts), {})
    nodes = run.call(Step.NODE_SUMMARY, lambda: _build_node_summaries(snapshot.table(Kind.NODE)), default=None)
    summaries = run.call(
        Step.VHOST_SUMMARY,
        lambda: tuple(_build_vhost_health(snapshot, row) for row in range(len(vhosts))),
        default=None,
    )
    slots = snapshot.table(Kind.QUEUE).slots
    return HealthAnalysis(
        nodes=nodes or (),
        vhosts=summaries or tuple(VhostHealth(vhost.slot, vhost.name) for vhost in vhosts),
        queues=troubles,
        groups=groups,
        lost={int(slots[row]): rate for row, rate in checks.lost.items()},
        filling={int(slots[row]): seconds for row, seconds in checks.filling.items()},
        stuck={int(slots[row]): count for row, count in checks.stuck.items()},
        held=frozenset(int(slots[row]) for row in checks.held),
        failures={int(slots[row]): failure for row, failure in checks.failures.items()},
        dead_letters=dead_letters,
        dead_letter_sources=sources,
        totals={name: float(values[0]) for name, values in snapshot.table(Kind.BROKER).columns.items() if len(values)},
        failed=run.failed,
    )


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
    if cached is None or Step.DEAD_LETTERS in cached.analysis.failed:
        return 0, ()
    return cached.snapshot.at_ms, cached.analysis.dead_letters


def is_reported_as_stuck(snapshot: LatestSnapshot, slot: int, consumer: str) -> bool:
    """Return whether a consumer that isn't acking has a finding: its own, or that of its stalled queue."""
    table = snapshot.table(Kind.QUEUE)
    row = table.find_row(slot)
    if row is None or table.get_value(slot, "failure_state") >= FailureState.REDELIVERY_LOOP:
        return False
    if table.get_value(slot, "consumer_state") == ConsumerState.STALLED and table.get_value(slot, "tentative") != 1:
        return True
    return slot in analyze_snapshot(snapshot).stuck and consumer in get_queue_traits(table.objects[row]).stuck
