"""Exposes current problems, such as network partitions, as alert metrics with the value 0 or 1.

No history is stored for these metrics.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from brokers.health.analysis import analyze_snapshot
from brokers.health.checks import find_broker_problems
from brokers.health.details import get_queue_traits
from brokers.health.detectors import DetectorRun
from brokers.health.problem import Code
from brokers.registry.models import Broker
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind

# Display names, keyed by (kind, metric).
PROBLEMS = {
    (Kind.QUEUE, "losing_messages"): "Full and losing messages",
    (Kind.QUEUE, "down"): "Queue down or without quorum",
    (Kind.BROKER, "partitioned"): "Network partition",
    (Kind.BROKER, "address_unreachable"): "Management URL unreachable",
    (Kind.BROKER, "prometheus_unusable"): "Prometheus endpoint unusable",
    (Kind.BROKER, "vhosts_closed"): "Unreadable vhosts",
}
_OF_A_BROKER = {
    "partitioned": Code.PARTITION,
    "address_unreachable": Code.ADDRESS_UNREACHABLE,
    "prometheus_unusable": Code.PROMETHEUS_UNUSABLE,
    "vhosts_closed": Code.VHOST_CLOSED,
}


def compute_problem_flags(
    snapshot: LatestSnapshot, kind: Kind, name: str, slots: NDArray[np.uint32]
) -> NDArray[np.float64]:
    """Return 1 for each object that currently has the named problem, 0 if not, and NaN if unknown."""
    analysis = analyze_snapshot(snapshot)
    run = DetectorRun(snapshot.broker_id, analysis.failed)
    if kind is Kind.BROKER:
        broker = Broker.objects.select_related("poll_state").filter(pk=snapshot.broker_id).first()
        if broker is None or (name == "partitioned" and not analysis.nodes):
            return np.full(len(slots), np.nan)
        codes = {problem.code for problem in find_broker_problems(broker, snapshot.at_ms, run)}
        if run.may_have_missed(_OF_A_BROKER[name]):
            return np.full(len(slots), np.nan)
        return np.full(len(slots), float(_OF_A_BROKER[name] in codes))
    if name == "losing_messages":
        if run.may_have_missed(Code.LOSING_MESSAGES):
            return np.full(len(slots), np.nan)
        wrong = set(analysis.lost)
    else:
        wrong = {queue.slot for queue in snapshot.table(kind).objects if get_queue_traits(queue).broken}
    is_known = np.isin(slots, snapshot.table(kind).slots)
    return np.where(is_known, np.isin(slots, list(wrong)).astype(np.float64), np.nan)
