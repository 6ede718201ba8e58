"""Reports the nodes that aren't running."""

from __future__ import annotations

import math

from brokers.core.severity import Severity
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.findings.health.problem import Code
from brokers.findings.health.steps import Step
from brokers.metrics.series.metrics import Kind
from brokers.problems.detection.analyzed import (
    find_event_start,
    require_analysis,
)
from brokers.problems.detection.detector import Context, Detector, Result


def _detect(context: Context) -> Result:
    nodes = require_analysis(context, Step.NODE_SUMMARY).nodes
    running = sum(node.running == 1 for node in nodes)
    detail = f"{running} of {len(nodes)} nodes are running. Queues without a replica on another node are unavailable."
    if math.isnan(context.snapshot.table(Kind.BROKER).get_value(0, "ready")):
        detail += " Message totals that include these queues are unknown."
    findings = [
        Finding(
            code=Code.NODE_DOWN,
            kind="node",
            name=node.name,
            severity=Severity.CRITICAL,
            title="Node down",
            detail=detail,
            advice="Start the node, and check its log to see why it stopped.",
            since_ms=find_event_start(context, Code.NODE_DOWN, node.name),
            delay_ms=OUTAGE_DELAY_MS,
            weight=80,
        )
        for node in nodes
        if node.running == 0
    ]
    return Result(findings)


DETECTOR = Detector(name="node_down", label="Node availability check", detect=_detect)
