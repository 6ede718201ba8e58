"""Builds the node table and the health card on the broker page."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from brokers.cluster.readiness.releases import is_out_of_support
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.status.nodes import NodeHealth, detect_leader_imbalance, get_severity_for_resource_usage
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells


@dataclass(frozen=True, slots=True)
class HealthCheckRow:
    state: str
    title: str
    detail: str = ""


def build_node_table_cells(facts: VisibleBrokerState) -> Cells:
    """Return the node table's values for live updates, keyed by `n.<broker ID>.<node ID>.<field>`."""
    cells: Cells = {}
    outages = _find_outages(facts)
    for node in facts.nodes:
        key = f"n.{facts.id}.{node.slot}"
        cells[f"{key}.state"] = (
            _build_state_cell(node, outages) if facts.has_fresh_data else Cell(text="Unknown", state="stale")
        )
        cells[f"{key}.memory"] = _build_usage_cell(node.memory_share, node.memory_used, node.memory_limit)
        cells[f"{key}.disk"] = _build_disk_cell(node)
        cells[f"{key}.fd"] = cell_builders.build_usage_cell(
            node.fd_share, _NOT_REPORTED, tone=_get_usage_severity(node.fd_share)
        )
        cells[f"{key}.processes"] = cell_builders.build_usage_cell(
            node.processes_share, _NOT_REPORTED, tone=_get_usage_severity(node.processes_share)
        )
        cells[f"{key}.connections"] = cell_builders.build_count_cell(node.connections, _NOT_REPORTED)
        cells[f"{key}.leaders"] = cell_builders.build_count_cell(node.leaders, _NOT_REPORTED)
        cells[f"{key}.uptime"] = cell_builders.build_duration_cell(node.uptime, _NOT_REPORTED)
    return cells


_NOT_REPORTED = "The node does not report this value."


def _find_outages(facts: VisibleBrokerState) -> dict[str, Finding]:
    """Return the problems of the nodes that are down, so that this page agrees with Problems."""
    if all(node.running != 0 for node in facts.nodes):
        return {}
    return {one.name: one for one in get_current_findings(facts.id).findings if one.code == Code.NODE_DOWN}


def _build_state_cell(node: NodeHealth, outages: Mapping[str, Finding]) -> Cell:
    outage = outages.get(node.name)
    if outage and outage.is_cut_off:
        return Cell(text="Cut off", state="critical")
    if node.running == 0 and any(one.is_cut_off for one in outages.values()):
        return Cell(text="Unknown", state="unknown")  # The node that is cut off responded to the last poll.
    if node.running == 0 and not (outage and outage.severity is Severity.NOTICE):
        return Cell(text="Down", state="critical")
    if node.memory_alarm == 1:
        return Cell(text="Memory alarm", state="critical")
    if node.disk_alarm == 1:
        return Cell(text="Disk alarm", state="critical")
    if node.partitions:
        return Cell(text="Partitioned", state="critical")
    if node.drained_ms is not None:
        return Cell(text="In maintenance", state="warning")
    if node.running == 1:
        return Cell(text="Running", state="ok")
    return Cell(text="Unknown", state="unknown")


def _get_usage_severity(share: float | None) -> str:
    return get_severity_for_resource_usage(share) or ""


def _build_usage_cell(share: float | None, used: float, limit: float) -> Cell:
    if share is None:
        return cell_builders.build_usage_cell(None, _NOT_REPORTED)
    text = f"{formats.format_size(used)} of {formats.format_size(limit)}"
    return Cell(text=text, share=min(1.0, share), state=_get_usage_severity(share), exact=formats.format_percent(share))


def _build_disk_cell(node: NodeHealth) -> Cell:
    share = node.disk_share
    if share is None:
        return cell_builders.build_usage_cell(None, _NOT_REPORTED)
    tone = "critical" if share >= 1 else "warning" if node.is_disk_space_low else ""
    return Cell(
        text=f"{formats.format_size(node.disk_free)} free",
        share=share,
        state=tone,
        exact=f"Publishers are blocked when free disk space falls below {formats.format_size(node.disk_limit)}.",
    )


def build_health_check_rows(facts: VisibleBrokerState) -> list[HealthCheckRow]:
    """Return the result of each cluster check, including passed checks. Empty if no nodes are known."""
    nodes = facts.nodes
    if not nodes:
        return []
    outages = _find_outages(facts)
    return [
        _check_alarms(nodes),
        _check_all_nodes_are_running(nodes, outages),
        _check_partitions(nodes, outages),
        _check_versions(nodes),
        *_check_queue_leader_balance(nodes),
    ]


def _check_alarms(nodes: Sequence[NodeHealth]) -> HealthCheckRow:
    memory = [node.short for node in nodes if node.memory_alarm == 1]
    disk = [node.short for node in nodes if node.disk_alarm == 1]
    if memory or disk:
        parts = [f"memory on {', '.join(memory)}"] if memory else []
        parts += [f"disk on {', '.join(disk)}"] if disk else []
        return HealthCheckRow("critical", f"Alarm: {' and '.join(parts)}", "Publishers are blocked on every node.")
    if any(node.memory_alarm != 0 or node.disk_alarm != 0 for node in nodes):
        return HealthCheckRow("unknown", "Alarms unknown", "Not every node reports its alarms.")
    return HealthCheckRow("ok", "No memory or disk alarms")


def _check_all_nodes_are_running(nodes: Sequence[NodeHealth], outages: Mapping[str, Finding]) -> HealthCheckRow:
    down = [node.short for node in nodes if node.running == 0]
    running = sum(node.running == 1 for node in nodes)
    if down:
        is_planned = [one.severity for one in outages.values()] == [Severity.NOTICE] * len(down)
        state, label = ("warning", "In maintenance") if is_planned else ("critical", "Down")
        return HealthCheckRow(state, f"{running} of {len(nodes)} nodes running", f"{label}: {', '.join(down)}.")
    if len(nodes) == 1:
        return HealthCheckRow("ok", "Node running", "This broker has one node, so there is no failover.")
    if running < len(nodes):
        return HealthCheckRow(
            "unknown", f"{running} of {len(nodes)} nodes running", "The other nodes are not reporting their state."
        )
    return HealthCheckRow("ok", f"All {len(nodes)} nodes running")


def _check_partitions(nodes: Sequence[NodeHealth], outages: Mapping[str, Finding]) -> HealthCheckRow:
    cut_off = {name for name, outage in outages.items() if outage.is_cut_off}
    apart = [node.short for node in nodes if node.partitions or node.name in cut_off]
    if apart:
        return HealthCheckRow(
            "critical", "Cluster partitioned", f"Nodes that lost contact with others: {', '.join(apart)}."
        )
    if any(node.running == 0 for node in nodes):
        return HealthCheckRow("unknown", "Partitions unknown", "A node that is cut off is reported as down.")
    return HealthCheckRow("ok", "No network partition")


def _check_versions(nodes: Sequence[NodeHealth]) -> HealthCheckRow:
    versions = sorted({node.rabbitmq_version for node in nodes if node.rabbitmq_version})
    if len(versions) > 1:
        return HealthCheckRow(
            "notice", f"Nodes are running different versions: {', '.join(versions)}", "Upgrade all nodes."
        )
    erlang = sorted({node.erlang_version for node in nodes if node.erlang_version})
    if not versions:
        return HealthCheckRow("unknown", "Version unknown", "The management API does not report the version.")
    if is_out_of_support(parse_major_minor_version(versions[0])):
        return HealthCheckRow(
            "warning", f"RabbitMQ {versions[0]}", "This RabbitMQ version no longer has community support."
        )
    return HealthCheckRow("ok", f"RabbitMQ {versions[0]}", f"Erlang {', '.join(erlang)}." if erlang else "")


def _check_queue_leader_balance(nodes: Sequence[NodeHealth]) -> list[HealthCheckRow]:
    counts = detect_leader_imbalance(nodes)
    if not counts:
        return []
    figures = " · ".join(formats.format_count(number) for number in counts)
    remedy = "An administrator can use Rebalance leaders on the Cluster page."
    return [HealthCheckRow("notice", f"Queue leaders are unevenly distributed: {figures}", remedy)]
