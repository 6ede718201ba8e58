"""Reports that the flow probe's test message was not delivered."""

from brokers.cluster.probe.flow import Step
from brokers.cluster.probe.last_round import HOLDS_MS, get_latest_probe_results
from brokers.core.severity import Severity
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind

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
    has_failed = context.snapshot.table(Kind.BROKER).get_value(0, "probe_failed") == 1
    return Result([_FAILED] if has_failed and not _is_maintenance(context) else [])


def _is_maintenance(context: Context) -> bool:
    """Return whether messages flow, and drained or newly started nodes explain the refused connections."""
    rounds = get_latest_probe_results(context.broker.pk, context.now_ms)
    failed = [one.failed for one in rounds if one.failed]
    nodes = analyze_snapshot(context.snapshot).nodes
    away = sum(node.is_in_planned_maintenance(context.now_ms) or 1000 * node.uptime < HOLDS_MS for node in nodes)
    return set(failed) == {Step.CONNECT} and len(failed) <= min(away, len(rounds) - 1)


DETECTOR = Detector(name="flow_probe", label="Flow probe check", detect=_detect)
