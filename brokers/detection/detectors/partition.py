"""Reports nodes that have lost contact with each other."""

from brokers.core.severity import Severity
from brokers.core.text.wording import join_as_english_list
from brokers.detection.analysis.findings import (
    find_event_start,
    require_analysis,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.status.nodes import build_node_name_shortener
from brokers.status.steps import Step


def _detect(context: Context) -> Result:
    nodes = require_analysis(context, Step.NODE_SUMMARY).nodes
    peers = [peer for node in nodes for peer in node.partitions]
    if not peers:
        return Result()
    short = build_node_name_shortener([*(node.name for node in nodes), *peers])
    pairs = "; ".join(
        f"{node.short} has lost contact with {join_as_english_list([short(name) for name in node.partitions])}"
        for node in nodes
        if node.partitions
    )
    finding = Finding(
        code=Code.PARTITION,
        kind="broker",
        severity=Severity.CRITICAL,
        title="Network partition",
        detail=f"{pairs}. Each side runs independently until you restart the nodes on one side.",
        advice="Choose the partition that you trust most, and restart the nodes in the other partitions.",
        since_ms=find_event_start(context, Code.PARTITION),
        weight=90,
    )
    return Result([finding])


DETECTOR = Detector(name="partition", label="Partition check", detect=_detect)
