"""Reports the quorum queues and streams that wouldn't survive the failure of one node."""

from collections.abc import Sequence

from brokers.cluster.availability import HostedQueue, find_stopping_queues, locate_lasting_queues
from brokers.core.severity import Severity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.analysis.findings import list_cut_off_nodes, list_returned_nodes, require_analysis
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.status.nodes import MAINTENANCE_MINUTES
from brokers.status.steps import Step

_EVERY_MS = 30_000
_GROW = "A queue needs three running replicas. Add them with “rabbitmq-queues grow” or “rabbitmq-streams add_replica”."


def _detect(context: Context) -> Result:
    nodes = require_analysis(context, Step.NODE_SUMMARY).nodes
    if len(nodes) < 2:
        return Result()
    if list_cut_off_nodes(context):
        # Either side of a partition may have listed the replicas.
        return Result(list(context.previous), every_ms=_EVERY_MS)
    names = {node.name for node in nodes}
    # A stopped node has its own problem.
    away = {node.name for node in nodes if node.running == 0 or node.drained_ms is not None}
    lasting = locate_lasting_queues(context.snapshot.table(Kind.QUEUE).objects, away | list_returned_nodes(context))
    queues = [queue for queue in lasting if queue.replicas.type in {"quorum", "stream"}]
    # Stopping a drained node doesn't restore its replicas.
    was_overdue = any(not finding.may_be_intended for finding in context.previous)
    drained = [node for node in nodes if node.drained_ms is not None and (node.running != 0 or was_overdue)]
    overdue = [node.name for node in drained if not node.is_in_planned_maintenance(context.now_ms)]
    at_risk = {queue for name in names for queue in find_stopping_queues(queues, name, drained=overdue)}
    return Result([_build_finding(at_risk, overdue)] if at_risk else [], every_ms=_EVERY_MS)


def _build_finding(queues: set[HostedQueue], drained: Sequence[str]) -> Finding:
    count = f"{len(queues):,} of the quorum queues and streams"
    detail = f"{count} would stop if one node failed. The Cluster page lists them before the classic queues."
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
