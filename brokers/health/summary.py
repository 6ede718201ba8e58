"""Summarizes a broker's latest snapshot for pages and detectors. It looks for no faults.

Each process caches one result per snapshot and shares it between all users. `dashboard.common.metrics.facts` then
filters the result by each user's permissions.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from brokers.health.details import decode_object_detail
from brokers.health.nodes import FIGURES, NodeHealth, build_node_name_shortener
from brokers.metrics.current_values import get_metric_column
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.series.metrics import Kind

NAN = float("nan")


@dataclass(frozen=True, slots=True)
class VhostHealth:
    """A vhost's metrics. Rates are per second, and NaN means unknown."""

    slot: int
    name: str
    readable: bool | None = None
    queues: float = NAN
    ready: float = NAN
    unacked: float = NAN
    publish_rate: float = NAN
    ack_rate: float = NAN
    deliver_rate: float = NAN
    confirm_rate: float = NAN
    confirm_gap: float = NAN
    return_rate: float = NAN
    drop_rate: float = NAN


def _build_node_summaries(table: LatestMetrics) -> tuple[NodeHealth, ...]:
    short = build_node_name_shortener(node.name for node in table.objects)
    return tuple(_build_node_summary(table, row, short) for row in range(len(table.objects)))


def _build_node_summary(table: LatestMetrics, row: int, short: Callable[[str], str]) -> NodeHealth:
    node = table.objects[row]
    detail = decode_object_detail(node.detail, NodeDetail)
    return NodeHealth(
        slot=node.slot,
        name=node.name,
        partitions=detail.partitions,
        rabbitmq_version=detail.rabbitmq_version or "",
        erlang_version=detail.erlang_version or "",
        short=short(node.name),
        **{name: float(table.get_metric_values(name)[row]) for name in FIGURES},
    )


_VHOST_FIGURES = (
    *("queues", "ready", "unacked", "publish_rate", "ack_rate", "deliver_rate"),
    *("confirm_rate", "confirm_gap", "return_rate", "drop_rate"),
)


def _build_vhost_health(snapshot: LatestSnapshot, row: int) -> VhostHealth:
    vhost = snapshot.table(Kind.VHOST).objects[row]
    detail = decode_object_detail(vhost.detail, VhostDetail)
    figures = {name: float(get_metric_column(snapshot, Kind.VHOST, name)[row]) for name in _VHOST_FIGURES}
    return VhostHealth(vhost.slot, vhost.name, detail.readable, **figures)
