"""Reports the nodes that have a memory alarm or are close to one."""

from collections.abc import Iterator

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.detection.analysis.findings import (
    find_event_start,
    list_running_nodes,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.status.nodes import NEAR, NodeHealth

_ADVICE = "Drain the longest queues, or give the node more memory."


def _detect(context: Context) -> Result:
    return Result([finding for node in list_running_nodes(context) for finding in _check_node(context, node)])


def _check_node(context: Context, node: NodeHealth) -> Iterator[Finding]:
    used = formats.format_size(node.memory_used)
    limit = formats.format_size(node.memory_limit)
    share = node.memory_share
    if node.memory_alarm == 1:
        usage = "" if share is None else f"{used} used, limit {limit}. "
        yield Finding(
            code=Code.MEMORY_ALARM,
            kind="node",
            name=node.name,
            severity=Severity.CRITICAL,
            title="Memory alarm",
            detail=f"{usage}Publishers are blocked on the whole cluster until memory is freed.",
            advice=_ADVICE,
            since_ms=find_event_start(context, Code.MEMORY_ALARM, node.name),
            weight=95,
        )
    elif share is not None and share >= NEAR:
        yield Finding(
            code=Code.MEMORY_HIGH,
            kind="node",
            name=node.name,
            severity=Severity.WARNING,
            title=f"Memory at {formats.format_percent(share)}",
            detail=f"{used} used. Publishers will be blocked at {limit}.",
            advice=_ADVICE,
            level=round(100 * share),
            unit="% of the memory limit",
            weight=40 + round(10 * share, 1),
        )


DETECTOR = Detector(name="memory", label="Memory check", detect=_detect)
