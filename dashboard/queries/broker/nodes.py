"""The nodes of a broker and its health, as cells and sentences."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from brokers.health.judge import level
from brokers.health.nodes import NodeFigures, uneven_leaders
from brokers.topology.live_advice import OLDEST_SUPPORTED
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts


@dataclass(frozen=True, slots=True)
class HealthLine:
    """One line of the health card."""

    state: str
    sentence: str
    detail: str = ""


def node_cells(facts: BrokerFacts) -> Cells:
    """Return every node's figures: `n.BROKER.SLOT.FIELD`."""
    cells: Cells = {}
    for node in facts.nodes:
        key = f"n.{facts.id}.{node.slot}"
        cells[f"{key}.state"] = _state(node) if facts.fresh else Cell(text="Unknown", state="stale")
        cells[f"{key}.memory"] = _of(node.memory_share, node.memory_used, node.memory_limit)
        cells[f"{key}.disk"] = _disk(node)
        cells[f"{key}.fd"] = cell_of.share(node.fd_share, _NOT_REPORTED, tone=_tone(node.fd_share))
        cells[f"{key}.processes"] = cell_of.share(node.processes_share, _NOT_REPORTED, tone=_tone(node.processes_share))
        cells[f"{key}.connections"] = cell_of.count(node.connections, _NOT_REPORTED)
        cells[f"{key}.leaders"] = cell_of.count(node.leaders, _NOT_REPORTED)
        cells[f"{key}.uptime"] = cell_of.duration(node.uptime, _NOT_REPORTED)
    return cells


_NOT_REPORTED = "The node does not report this value."


def _state(node: NodeFigures) -> Cell:
    if node.running == 0:
        return Cell(text="Down", state="critical")
    if node.memory_alarm == 1:
        return Cell(text="Memory alarm", state="critical")
    if node.disk_alarm == 1:
        return Cell(text="Disk alarm", state="critical")
    if node.partitions:
        return Cell(text="Partitioned", state="critical")
    if node.running == 1:
        return Cell(text="Running", state="ok")
    return Cell(text="Unknown", state="unknown")


def _tone(share: float | None) -> str:
    return level(share) or ""


def _of(share: float | None, used: float, limit: float) -> Cell:
    if share is None:
        return cell_of.share(None, _NOT_REPORTED)
    text = f"{formats.size(used)} of {formats.size(limit)}"
    return Cell(text=text, share=min(1.0, share), state=_tone(share), exact=formats.percent(share))


def _disk(node: NodeFigures) -> Cell:
    share = node.disk_share
    if share is None:
        return cell_of.share(None, _NOT_REPORTED)
    tone = "critical" if share >= 1 else "warning" if node.disk_low else ""
    return Cell(
        text=f"{formats.size(node.disk_free)} free",
        share=share,
        state=tone,
        exact=f"Publishers are blocked when free disk space falls below {formats.size(node.disk_limit)}.",
    )


def health(facts: BrokerFacts) -> list[HealthLine]:
    """Return what was checked of the cluster, good news too; empty where nothing can be known."""
    nodes = facts.nodes
    if not nodes:
        return []
    return [_alarms(nodes), _running(nodes), _partitions(nodes), _versions(nodes), *_leaders(nodes)]


def _alarms(nodes: Sequence[NodeFigures]) -> HealthLine:
    memory = [node.short for node in nodes if node.memory_alarm == 1]
    disk = [node.short for node in nodes if node.disk_alarm == 1]
    if memory or disk:
        parts = [f"memory on {', '.join(memory)}"] if memory else []
        parts += [f"disk on {', '.join(disk)}"] if disk else []
        return HealthLine("critical", f"Alarm: {' and '.join(parts)}", "Publishers are blocked on every node.")
    if any(node.memory_alarm != 0 or node.disk_alarm != 0 for node in nodes):
        return HealthLine("unknown", "Alarms unknown", "Not every node reports its alarms.")
    return HealthLine("ok", "No memory or disk alarms")


def _running(nodes: Sequence[NodeFigures]) -> HealthLine:
    down = [node.short for node in nodes if node.running == 0]
    running = sum(node.running == 1 for node in nodes)
    if down:
        return HealthLine("critical", f"{running} of {len(nodes)} nodes running", f"Down: {', '.join(down)}.")
    if len(nodes) == 1:
        return HealthLine("ok", "Node running", "This broker has one node, so there is no failover.")
    if running < len(nodes):
        return HealthLine(
            "unknown", f"{running} of {len(nodes)} nodes running", "The other nodes are not reporting their state."
        )
    return HealthLine("ok", f"All {len(nodes)} nodes running")


def _partitions(nodes: Sequence[NodeFigures]) -> HealthLine:
    apart = [node.short for node in nodes if node.partitions]
    if apart:
        return HealthLine(
            "critical", "Cluster partitioned", f"Nodes that lost contact with others: {', '.join(apart)}."
        )
    return HealthLine("ok", "No network partition")


def _versions(nodes: Sequence[NodeFigures]) -> HealthLine:
    versions = sorted({node.rabbitmq_version for node in nodes if node.rabbitmq_version})
    if len(versions) > 1:
        return HealthLine(
            "notice", f"Nodes are running different versions: {', '.join(versions)}", "Upgrade all nodes."
        )
    erlang = sorted({node.erlang_version for node in nodes if node.erlang_version})
    if not versions:
        return HealthLine("unknown", "Version unknown", "The management API does not report the version.")
    if (3,) <= tuple(int(part) for part in versions[0].split(".")[:2] if part.isdigit()) < OLDEST_SUPPORTED:
        return HealthLine(
            "warning", f"RabbitMQ {versions[0]}", "This RabbitMQ version no longer has community support."
        )
    return HealthLine("ok", f"RabbitMQ {versions[0]}", f"Erlang {', '.join(erlang)}." if erlang else "")


def _leaders(nodes: Sequence[NodeFigures]) -> list[HealthLine]:
    counts = uneven_leaders(nodes)
    if not counts:
        return []
    figures = " · ".join(formats.count(number) for number in counts)
    remedy = "To rebalance, run rabbitmq-queues rebalance all."
    return [HealthLine("notice", f"Queue leaders are unevenly distributed: {figures}", remedy)]
