"""Summarizes a broker's latest snapshot for pages and detectors. It looks for no faults.

Each process caches one result per snapshot and shares it between all users. `dashboard.common.metrics.facts` then
filters the result by each user's permissions.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields

import numpy as np

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.jobs.periodic.parts import PartRun
from brokers.messages.models import QueueHold
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.status.dead_letters import DeadLetters, summarize_dead_letters
from brokers.status.details import decode_object_detail
from brokers.status.nodes import FIGURES, NodeHealth, build_node_name_shortener
from brokers.status.steps import Step
from brokers.status.stuck_consumers import find_stuck_consumers_per_queue

NAN = float("nan")
# An incomplete result is computed again after this time, even without a new poll.
RETRY_S = 30


@dataclass(frozen=True, slots=True)
class VhostHealth:
    """A vhost's metrics. Rates are per second, and NaN means unknown."""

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


_VHOST_FIGURES = tuple(field.name for field in fields(VhostHealth) if field.default is NAN)


@dataclass(frozen=True, slots=True)
class SnapshotSummary:
    snapshot: LatestSnapshot
    created_s: float
    nodes: tuple[NodeHealth, ...]
    vhosts: tuple[VhostHealth, ...]
    dead_letters: tuple[DeadLetters, ...]
    # Their vhosts and names.
    growing_dead_letter_queues: frozenset[tuple[str, str]]
    # Broker-wide gauges and rates, by name.
    totals: Mapping[str, float]
    # The IDs of the queues that appear stalled or stuck only because Warren itself is reading their messages.
    held: frozenset[int]
    # The steps whose results are missing.
    failed: frozenset[str]


# No lock guards this cache, because a step that hangs would block every reader.
_summaries: BrokerCache[SnapshotSummary] = BrokerCache()


def summarize_snapshot(snapshot: LatestSnapshot) -> SnapshotSummary:
    summary = _summaries.get(snapshot.broker_id)
    if (
        summary is None
        or summary.snapshot is not snapshot
        or (summary.failed and clock.monotonic() - summary.created_s >= RETRY_S)
    ):
        summary = _build_summary(snapshot)
        _summaries[snapshot.broker_id] = summary
    return summary


def clear_summary_cache(broker_id: int) -> None:
    """Call this when an input other than the snapshot changes. The analysis is then repeated too."""
    _summaries.evict(broker_id)


def get_cached_dead_letter_totals(broker_id: int) -> tuple[int, tuple[DeadLetters, ...]]:
    """Return the timestamp and dead-letter totals of the cached summary, or `(0, ())` if there are none."""
    summary = _summaries.get(broker_id)
    if summary is None or Step.DEAD_LETTER_SUMMARY in summary.failed:
        return 0, ()
    return summary.snapshot.at_ms, summary.dead_letters


def _build_summary(snapshot: LatestSnapshot) -> SnapshotSummary:
    run = PartRun(snapshot.broker_id)
    queues = snapshot.table(Kind.QUEUE)
    vhosts = snapshot.table(Kind.VHOST).objects
    held = run.collect(Step.OWN_READS, lambda: _find_queues_being_read_by_warren(snapshot))
    nodes = run.collect(Step.NODE_SUMMARY, lambda: _build_node_summaries(snapshot.table(Kind.NODE)))
    measured = run.collect(
        Step.VHOST_SUMMARY, lambda: [_build_vhost_health(snapshot, row) for row in range(len(vhosts))]
    )
    dead_letters = run.call(Step.DEAD_LETTER_SUMMARY, lambda: summarize_dead_letters(snapshot), default=None)
    if dead_letters is None:
        dead_letters = tuple(DeadLetters(vhost.name, queues=0, messages=NAN) for vhost in vhosts)
    growing = (queues.objects[queues.slots.searchsorted(slot)] for one in dead_letters for slot in one.grown_by_slot)
    return SnapshotSummary(
        snapshot=snapshot,
        created_s=clock.monotonic(),
        nodes=tuple(nodes),
        vhosts=tuple(measured) or tuple(VhostHealth(vhost.slot, vhost.name) for vhost in vhosts),
        dead_letters=dead_letters,
        growing_dead_letter_queues=frozenset((queue.vhost, queue.name) for queue in growing),
        totals={name: float(values[0]) for name, values in snapshot.table(Kind.BROKER).columns.items() if len(values)},
        held=frozenset(int(queues.slots[row]) for row in held),
        failed=run.failed,
    )


def _find_queues_being_read_by_warren(snapshot: LatestSnapshot) -> frozenset[int]:
    """Return the rows of the queues that appear stalled or stuck only because Warren is reading their messages."""
    table = snapshot.table(Kind.QUEUE)
    stalled = np.flatnonzero(table.get_metric_values("consumer_state") == ConsumerState.STALLED).tolist()
    consumers = table.get_metric_values("consumers")
    rows = [row for row in {*stalled, *find_stuck_consumers_per_queue(snapshot)} if consumers[row] <= 1]
    if not rows:
        return frozenset()
    holds = QueueHold.objects.filter(broker_id=snapshot.broker_id, claimed_until_ms__gt=snapshot.at_ms)
    held = set(holds.values_list("vhost", "queue"))
    return frozenset(row for row in rows if (table.objects[row].vhost, table.objects[row].name) in held)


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
        drained_ms=detail.drained_ms,
        rabbitmq_version=detail.rabbitmq_version or "",
        erlang_version=detail.erlang_version or "",
        short=short(node.name),
        **{name: float(table.get_metric_values(name)[row]) for name in FIGURES},
    )


def _build_vhost_health(snapshot: LatestSnapshot, row: int) -> VhostHealth:
    vhost = snapshot.table(Kind.VHOST).objects[row]
    detail = decode_object_detail(vhost.detail, VhostDetail)
    figures = {name: float(get_metric_column(snapshot, Kind.VHOST, name)[row]) for name in _VHOST_FIGURES}
    return VhostHealth(vhost.slot, vhost.name, detail.readable, **figures)
