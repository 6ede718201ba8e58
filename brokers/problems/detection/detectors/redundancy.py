"""Reports the quorum queues and streams that wouldn't survive the failure of one node."""

from __future__ import annotations

from collections.abc import Sequence

from brokers.cluster.availability import HostedQueue, find_stopping_queues, locate_lasting_queues
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.findings.finding import Finding
from brokers.findings.health.nodes import MAINTENANCE_MINUTES
from brokers.findings.health.steps import Step
from brokers.findings.health.text.failures import format_names
from brokers.metrics.series.metrics import Kind
from brokers.problems.detection.analyzed import require_analysis
from brokers.problems.detection.detector import Context, Detector, Result

_EVERY_MS = 30_000
_GROW = "Add replicas with “rabbitmq-queues grow” or “rabbitmq-streams add_replica”. A queue needs three."


def _detect(context: Context) -> Result:
    nodes = require_analysis(context, Step.NODE_SUMMARY).nodes
    if len(nodes) < 2:
        return Result()
    names = {node.name for node in nodes}
    # A stopped node has its own problem, so its replicas count as online here.
    queues = [
        queue._replace(replicas=queue.replicas._replace(online=queue.replicas.members & names))
        for queue in locate_lasting_queues(context.snapshot.table(Kind.QUEUE).objects)
        if queue.replicas.type in {"quorum", "stream"}
    ]
    overdue = [
        node.name
        for node in nodes
        if node.running != 0 and node.drained_ms is not None and not node.is_in_planned_maintenance(context.now_ms)
    ]
    at_risk = {queue for name in names for queue in find_stopping_queues(queues, name, drained=overdue)}
    return Result([_build_finding(at_risk, overdue)] if at_risk else [], every_ms=_EVERY_MS)


def _build_finding(queues: set[HostedQueue], drained: Sequence[str]) -> Finding:
    detail = f"{format_quantity(len(queues), 'queue')} would stop if one node failed. The Cluster page has the names."
    if drained:
        detail += f" In maintenance mode for over {MAINTENANCE_MINUTES} minutes: {format_names(drained)}."
    # A single replica is usually a choice.
    is_degraded = any(len(queue.replicas.members) > 1 for queue in queues)
    return Finding(
        code="no_redundancy",
        kind="broker",
        severity=Severity.WARNING if is_degraded else Severity.NOTICE,
        title="Queues without redundancy",
        detail=detail,
        advice="Restart the drained node, or run “rabbitmq-upgrade revive” on it." if drained else _GROW,
        level=float(len(queues)),
        unit="queues",
        may_be_intended=not drained,
        weight=40,
    )


DETECTOR = Detector(name="redundancy", label="Redundancy check", detect=_detect)
