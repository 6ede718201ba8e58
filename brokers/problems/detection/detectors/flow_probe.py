"""Reports that the flow probe's test message was not delivered."""

from __future__ import annotations

from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.health.problem import Code
from brokers.metrics.series.metrics import Kind
from brokers.problems.detection.detector import Context, Detector, Result

_FAILED = Finding(
    code=Code.PROBE_FAILED,
    kind="broker",
    severity=Severity.CRITICAL,
    title="Flow probe failed",
    detail="The test message was not delivered. Open the flow probe to see which step failed.",
    advice="Open Cluster › Flow probe to see which step is failing.",
    weight=80,
)


def _detect(context: Context) -> Result:
    return Result([_FAILED] if context.snapshot.table(Kind.BROKER).get_value(0, "probe_failed") == 1 else [])


DETECTOR = Detector(name="flow_probe", label="Flow probe check", detect=_detect)
