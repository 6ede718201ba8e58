"""Reports the nodes that aren't running."""

from __future__ import annotations

from msgspec.structs import replace

from brokers.cluster.availability import find_stopping_queues, has_majority, locate_lasting_queues
from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.findings.health.analysis import HealthAnalysis
from brokers.findings.health.nodes import MAINTENANCE_MINUTES, NodeHealth
from brokers.findings.health.problem import Code
from brokers.findings.health.steps import Step
from brokers.metrics.series.metrics import Kind
from brokers.problems.detection.analyzed import (
    find_event_start,
    require_analysis,
)
from brokers.problems.detection.detector import Context, Detector, Result

_DOWN = Finding(
    code=Code.NODE_DOWN,
    kind="node",
    severity=Severity.CRITICAL,
    title="Node down",
    advice="Start the node, and check its log to see why it stopped.",
    delay_ms=OUTAGE_DELAY_MS,
    weight=80,
)
_MAINTENANCE = replace(
    _DOWN,
    severity=Severity.NOTICE,
    title="Node in maintenance",
    advice=f"Start the node within {MAINTENANCE_MINUTES} minutes of its drain, or silence it for longer work.",
)


def _detect(context: Context) -> Result:
    analysis = require_analysis(context, Step.NODE_SUMMARY)
    down = {node.name: node for node in analysis.nodes if node.running == 0}
    if not down:
        return Result()
    queues = locate_lasting_queues(context.snapshot.table(Kind.QUEUE).objects)
    drained = {node.name for node in analysis.nodes if node.drained_ms is not None}
    findings = []
    for name, node in down.items():
        stopped = find_stopping_queues(queues, name, down=down, drained=drained)
        finding = _build_finding(context, analysis, node, len(stopped))
        findings.append(replace(finding, name=name, since_ms=find_event_start(context, Code.NODE_DOWN, name)))
    return Result(findings)


def _build_finding(context: Context, analysis: HealthAnalysis, node: NodeHealth, stopped: int) -> Finding:
    running = sum(one.running != 0 for one in analysis.nodes)
    status = f"{running} of {len(analysis.nodes)} nodes {'is' if running == 1 else 'are'} running."
    if stopped:
        status += f" {format_quantity(stopped, 'queue')} on this node {'is' if stopped == 1 else 'are'} unavailable."
    if not has_majority(running, len(analysis.nodes)):
        return replace(_DOWN, detail=f"The cluster has lost quorum: {status}")
    if stopped:
        return replace(_DOWN, detail=status)
    if node.is_in_planned_maintenance(context.now_ms):
        return replace(_MAINTENANCE, detail=f"The node was drained before it stopped. {status}")
    if any(vhost.readable is False for vhost in analysis.vhosts):
        return replace(_DOWN, detail=f"{status} Queues in the vhosts that Warren can’t read may be unavailable.")
    detail = f"{status} No queue is known to be unavailable, but the cluster has less redundancy."
    return replace(_DOWN, severity=Severity.WARNING, detail=detail)


DETECTOR = Detector(name="node_down", label="Node availability check", detect=_detect)
