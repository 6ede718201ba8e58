"""Finds the unhealthy queues in a snapshot, once for all detectors and rules. Pages read the findings instead."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.detection.analysis.dead_letter_sources import DeadLetterGrowth, trace_dead_letter_growth
from brokers.detection.analysis.failures import QueueFailure
from brokers.detection.analysis.queue_checks import QueueChecks
from brokers.detection.analysis.queue_groups import (
    QueueGroup,
)
from brokers.jobs.periodic.parts import PartRun
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.dead_letters import DeadLetters
from brokers.status.details import get_queue_traits
from brokers.status.nodes import NodeHealth
from brokers.status.outcomes import load_exit_history
from brokers.status.steps import Step
from brokers.status.summary import (
    RETRY_S,
    SnapshotSummary,
    VhostHealth,
    summarize_snapshot,
)


@dataclass(frozen=True, slots=True)
class HealthAnalysis:
    """The health of a broker's nodes, vhosts and queues in one snapshot. Every `int` key is a queue ID."""

    nodes: tuple[NodeHealth, ...] = ()
    vhosts: tuple[VhostHealth, ...] = ()
    queues: tuple[QueueGroup, ...] = ()
    dead_letters: tuple[DeadLetters, ...] = ()
    # The messages lost per second.
    lost: Mapping[int, float] = field(default_factory=dict)
    # The seconds until the queue is full.
    filling: Mapping[int, float] = field(default_factory=dict)
    # The number of stuck consumers.
    stuck: Mapping[int, int] = field(default_factory=dict)
    failures: Mapping[int, QueueFailure] = field(default_factory=dict)
    # The IDs of the queues that recently fed a dead-letter queue.
    dead_letter_sources: Mapping[int, tuple[int, ...]] = field(default_factory=dict)
    # The dead-letter queues whose growth is only a trickle, or is already reported on its source.
    dead_letter_notices: frozenset[int] = frozenset()
    # The steps whose results are missing.
    failed: frozenset[str] = frozenset()
    # `queues`, by the step that found them.
    groups: Mapping[Step, Sequence[QueueGroup]] = field(default_factory=dict)

    def list_queues(self, step: Step) -> list[int]:
        """Return the IDs of the queues that a step found, except those that a more serious problem explains."""
        return [slot for group in self.groups[step] for slot in group.members]


class _CachedAnalysis(NamedTuple):
    summary: SnapshotSummary
    analysis: HealthAnalysis
    # The result of the last message loss check that succeeded, which the next one builds on.
    lost: Mapping[int, float]
    created_s: float


# No lock guards this cache, because a step that hangs would block every reader.
_analysed: BrokerCache[_CachedAnalysis] = BrokerCache()


def analyze_snapshot(snapshot: LatestSnapshot) -> HealthAnalysis:
    """Return the cached health analysis of a snapshot, computing it on first use."""
    summary = summarize_snapshot(snapshot)
    cached = _analysed.get(snapshot.broker_id)
    if cached is not None and cached.summary is summary:
        is_retry_due = cached.analysis.failed and clock.monotonic() - cached.created_s >= RETRY_S
        if not is_retry_due:
            return cached.analysis
    lost = cached.lost if cached else {}
    analysis = _run_steps(summary, lost, cached.analysis if cached else HealthAnalysis())
    if Step.MESSAGE_LOSS not in analysis.failed:
        lost = analysis.lost
    _analysed[snapshot.broker_id] = _CachedAnalysis(summary, analysis, lost, clock.monotonic())
    return analysis


def _run_steps(summary: SnapshotSummary, lost_before: Mapping[int, float], before: HealthAnalysis) -> HealthAnalysis:
    snapshot = summary.snapshot
    run = PartRun(snapshot.broker_id, summary.failed)
    checks = QueueChecks(snapshot, lost_before, summary.held)
    groups = checks.group_unhealthy_queues(run)
    traced = run.call(Step.DEAD_LETTERS, lambda: _trace_dead_letters(summary, groups, before), default=None) or {}
    if Step.DEAD_LETTER_SUMMARY in run.failed:
        run.failed |= {Step.DEAD_LETTERS.value}
    slots = snapshot.table(Kind.QUEUE).slots
    return HealthAnalysis(
        nodes=summary.nodes,
        vhosts=summary.vhosts,
        queues=tuple(group for own in groups.values() for group in own),
        groups=groups,
        lost={int(slots[row]): rate for row, rate in checks.lost.items()},
        filling={int(slots[row]): seconds for row, seconds in checks.filling.items()},
        stuck={int(slots[row]): count for row, count in checks.stuck.items()},
        failures={int(slots[row]): failure for row, failure in checks.failures.items()},
        dead_letters=summary.dead_letters,
        dead_letter_sources={slot: growth.sources for slot, growth in traced.items() if growth.sources},
        dead_letter_notices=frozenset(slot for slot, growth in traced.items() if not growth.needs_warning),
        failed=run.failed,
    )


def _trace_dead_letters(
    current: SnapshotSummary, groups: Mapping[Step, Sequence[QueueGroup]], before: HealthAnalysis
) -> dict[int, DeadLetterGrowth]:
    grown = {slot: count for summary in current.dead_letters for slot, count in summary.grown_by_slot.items()}
    if not grown:
        return {}
    reported: set[int] = set()
    for step, own in groups.items():
        for group in own:
            # A low prefetch limit alone is only a notice.
            if step is not Step.CONSUMERS or group.state is not ConsumerState.STARVED:
                reported |= group.members
    return trace_dead_letter_growth(load_exit_history(current.snapshot), grown, reported, before.dead_letter_sources)


def is_reported_as_stuck(snapshot: LatestSnapshot, slot: int, consumer: str) -> bool:
    """Return whether a consumer that isn't acking has a finding: its own, or that of its stalled queue."""
    table = snapshot.table(Kind.QUEUE)
    row = table.find_row(slot)
    if row is None or table.get_value(slot, "failure_state") >= FailureState.REDELIVERY_LOOP:
        return False
    if table.get_value(slot, "consumer_state") == ConsumerState.STALLED and table.get_value(slot, "tentative") != 1:
        return True
    is_holding = table.get_value(slot, "unacked") > 0 and slot not in summarize_snapshot(snapshot).held
    return is_holding and consumer in get_queue_traits(table.objects[row]).stuck
