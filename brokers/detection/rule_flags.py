"""Computes the alert metrics that stand for a problem, such as a network partition."""

import numpy as np
from numpy.typing import NDArray

from brokers.detection.analysis.snapshot import HealthAnalysis, analyze_snapshot
from brokers.findings.silences.cache import list_queues_with_expected_drops
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.status.broker_facts import explain_unusable_prometheus, find_unreachable_address
from brokers.status.details import get_queue_traits
from brokers.status.steps import Step


def compute_problem_flags(
    snapshot: LatestSnapshot, kind: Kind, name: str, slots: NDArray[np.uint32]
) -> NDArray[np.float64]:
    """Return 1 for each object that currently has the named problem, 0 if not, and NaN if unknown."""
    analysis = analyze_snapshot(snapshot)
    if kind is Kind.BROKER:
        return np.full(len(slots), _compute_broker_flag(snapshot.broker_id, analysis, name))
    if name == "losing_messages":
        if Step.MESSAGE_LOSS in analysis.failed:
            return np.full(len(slots), np.nan)
        wrong = set(analysis.lost)
        if wrong and (expected := list_queues_with_expected_drops(snapshot.broker_id)):
            wrong -= {queue.slot for queue in snapshot.table(kind).objects if (queue.vhost, queue.name) in expected}
    else:
        wrong = {queue.slot for queue in snapshot.table(kind).objects if get_queue_traits(queue).broken}
    is_known = np.isin(slots, snapshot.table(kind).slots)
    return np.where(is_known, np.isin(slots, list(wrong)).astype(np.float64), np.nan)


def _compute_broker_flag(broker_id: int, analysis: HealthAnalysis, name: str) -> float:
    if name == "partitioned":
        return float(any(node.partitions for node in analysis.nodes)) if analysis.nodes else np.nan
    if name == "vhosts_closed":
        is_closed = any(vhost.readable is False for vhost in analysis.vhosts)
        return np.nan if Step.VHOST_SUMMARY in analysis.failed else float(is_closed)
    broker = Broker.objects.select_related("poll_state").filter(pk=broker_id).first()
    if broker is None:
        return np.nan
    if name == "address_unreachable":
        return float(find_unreachable_address(broker, analysis.nodes) is not None)
    return float(bool(explain_unusable_prometheus(broker)))
