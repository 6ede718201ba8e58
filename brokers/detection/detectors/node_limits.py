"""Reports the nodes that are running out of file descriptors or Erlang processes."""

from collections.abc import Iterator

from brokers.core.text import formats
from brokers.detection.analysis.findings import (
    list_running_nodes,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.status.nodes import NodeHealth, get_severity_for_resource_usage

# The resource's name, what happens at its limit, and the advice.
_TEXT = {
    Code.FILE_DESCRIPTORS: (
        "File descriptors",
        "clients can’t connect",
        "Check for clients that open too many connections, or raise the node’s limit.",
    ),
    Code.PROCESSES: (
        "Erlang processes",
        "clients can’t open connections or declare queues",
        "Check for clients that open too many connections, channels or queues.",
    ),
}


def _detect(context: Context) -> Result:
    return Result([finding for node in list_running_nodes(context) for finding in _check_node(node)])


def _check_node(node: NodeHealth) -> Iterator[Finding]:
    for code, share, used, limit in (
        (Code.FILE_DESCRIPTORS, node.fd_share, node.fd_used, node.fd_limit),
        (Code.PROCESSES, node.processes_share, node.processes_used, node.processes_limit),
    ):
        severity = get_severity_for_resource_usage(share)
        if severity is None or share is None:
            continue
        resource, effect, advice = _TEXT[code]
        yield Finding(
            code=code,
            kind="node",
            name=node.name,
            severity=severity,
            title=f"{resource} at {formats.format_percent(share)}",
            detail=f"{formats.format_count(used)} of {formats.format_count(limit)} used. At the limit, {effect}.",
            advice=advice,
            level=round(100 * share),
            unit="% of the limit",
            weight=40 + round(10 * share, 1),
        )


DETECTOR = Detector(name="node_limits", label="Node limit check", detect=_detect)
