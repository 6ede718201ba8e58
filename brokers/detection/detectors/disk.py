"""Reports the nodes that have a disk alarm or are close to one."""

import math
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
from brokers.status.nodes import NodeHealth

_ADVICE = "Free up disk space on the node, or drain the longest queues."


def _detect(context: Context) -> Result:
    return Result([finding for node in list_running_nodes(context) for finding in _check_node(context, node)])


def _check_node(context: Context, node: NodeHealth) -> Iterator[Finding]:
    free = formats.format_size(node.disk_free)
    limit = formats.format_size(node.disk_limit)
    if node.disk_alarm == 1:
        usage = "" if math.isnan(node.disk_free + node.disk_limit) else f"{free} free, limit {limit}. "
        yield Finding(
            code=Code.DISK_ALARM,
            kind="node",
            name=node.name,
            severity=Severity.CRITICAL,
            title="Disk alarm",
            detail=f"{usage}Publishers are blocked on the whole cluster until disk space is freed.",
            advice=_ADVICE,
            since_ms=find_event_start(context, Code.DISK_ALARM, node.name),
            weight=95,
        )
    elif node.is_disk_space_low:
        yield Finding(
            code=Code.DISK_LOW,
            kind="node",
            name=node.name,
            severity=Severity.WARNING,
            title="Low disk space",
            detail=f"{free} free. Publishers will be blocked below {limit}.",
            advice=_ADVICE,
            level=round(100 * node.disk_limit / max(node.disk_free, 1)),
            unit="% of the free space reserved by the limit",
            weight=45,
        )


DETECTOR = Detector(name="disk", label="Disk space check", detect=_detect)
