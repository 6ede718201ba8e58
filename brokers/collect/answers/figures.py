"""From the management API's answers to columns of figures. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.types import Figures, NodeReport
from brokers.rabbitmq.structs import Exchange, MessageStats, Node, Overview, Queue, Vhost


def node_reports(nodes: list[Node] | None) -> tuple[NodeReport, ...] | None:
    """Return the nodes; None where they were not told."""
    if nodes is None:
        return None
    return tuple(
        NodeReport(
            name=node.name,
            running=node.running,
            memory_used=_number(node.mem_used),
            memory_limit=_number(node.mem_limit),
            memory_alarm=node.mem_alarm,
            disk_free=_number(node.disk_free),
            disk_limit=_number(node.disk_free_limit),
            disk_alarm=node.disk_free_alarm,
            fd_used=_number(node.fd_used),
            fd_limit=_number(node.fd_total),
            processes_used=_number(node.proc_used),
            processes_limit=_number(node.proc_total),
            uptime_s=_number(node.uptime) / 1000,
            partitions=None if node.partitions is None or not node.running else tuple(node.partitions),
            runs=_runs(node),
        )
        for node in nodes
        if node.name
    )


def _runs(node: Node) -> str:
    parts = (node.version, node.rates_mode, *sorted(node.enabled_plugins or ()))
    return " ".join(part for part in parts if part)


def of_queues(queues: list[Queue] | None, *, counted: bool) -> Figures | None:
    """Return depth, consumers and counters of queues. `counted`: the broker counts, so no count means none yet."""
    if queues is None:
        return None
    ready, unacked = (
        _column(queue.messages_ready for queue in queues),
        _column(queue.messages_unacknowledged for queue in queues),
    )
    return Figures(
        [(queue.vhost, queue.name) for queue in queues],
        {
            "ready": ready,
            "unacked": unacked,
            "held_back": held_back(_column(queue.messages for queue in queues), ready, unacked),
            "consumers": _column(queue.consumers for queue in queues),
            "capacity": _column(queue.consumer_capacity for queue in queues),
            "message_bytes": _column(queue.message_bytes for queue in queues),
            "memory": _column(queue.memory for queue in queues),
            **_flow([queue.stats for queue in queues], counted=counted),
        },
    )


def held_back(
    messages: NDArray[np.float64], ready: NDArray[np.float64], unacked: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Return how many messages of queues are neither ready nor unacknowledged, by the total that the broker tells."""
    with np.errstate(over="ignore"):  # figures that no broker can have
        return np.maximum(messages - ready - unacked, 0.0)


def of_exchanges(exchanges: list[Exchange] | None, *, counted: bool) -> Figures | None:
    """Return what was published to exchanges."""
    if exchanges is None:
        return None
    published = _column(exchange.stats.publish_in for exchange in exchanges)
    return Figures(
        [(exchange.vhost, exchange.name) for exchange in exchanges],
        {"published": np.nan_to_num(published) if counted else published},
    )


def of_vhosts(vhosts: list[Vhost] | None, *, counted: bool) -> Figures | None:
    """Return counters of vhosts."""
    if vhosts is None:
        return None
    stats = [vhost.stats for vhost in vhosts]
    publishers = {
        "confirmed": _column(counts.confirm for counts in stats),
        "returned": _column(counts.return_unroutable for counts in stats),
        "dropped": _column(counts.drop_unroutable for counts in stats),
    }
    columns = {name: np.nan_to_num(values) if counted else values for name, values in publishers.items()}
    return Figures([("", vhost.name) for vhost in vhosts], _flow(stats, counted=counted) | columns)


def of_overview(overview: Overview | None, *, counted: bool) -> dict[str, float] | None:
    """Return broker-wide counters and gauges by metric name."""
    if overview is None:
        return None
    stats, totals, churn, messages = overview.stats, overview.totals, overview.churn, overview.messages
    counts = {
        "published": stats.publish,
        "confirmed": stats.confirm,
        "delivered": stats.deliver_get,
        "acknowledged": stats.ack,
        "redelivered": stats.redeliver,
        "returned": stats.return_unroutable,
        "dropped": stats.drop_unroutable,
    }
    figures = {name: _number(value if value is not None or not counted else 0) for name, value in counts.items()}
    gauges = {
        "connections": totals.connections,
        "channels": totals.channels,
        "exchanges": totals.exchanges,
        "queues": totals.queues,
        "consumers": totals.consumers,
        "ready": messages.messages_ready,
        "unacked": messages.messages_unacknowledged,
        "connections_opened": churn.connection_created,
        "connections_closed": churn.connection_closed,
        "channels_opened": churn.channel_created,
        "channels_closed": churn.channel_closed,
        "queues_created": churn.queue_created,
        "queues_deleted": churn.queue_deleted,
    }
    return figures | {name: _number(value) for name, value in gauges.items()}


def _flow(stats: list[MessageStats], *, counted: bool) -> dict[str, NDArray[np.float64]]:
    """What has no statistics yet has counted nothing, where the broker counts at all."""
    columns = {
        "published": _column(counts.publish for counts in stats),
        "delivered": _column(counts.deliver_get for counts in stats),
        "acknowledged": _column(counts.ack for counts in stats),
        "redelivered": _column(counts.redeliver for counts in stats),
    }
    return {name: np.nan_to_num(values) if counted else values for name, values in columns.items()}


def _column(values: Iterable[float | None]) -> NDArray[np.float64]:
    return np.array([math.nan if value is None else value for value in values], dtype=np.float64)


def _number(value: float | None) -> float:
    return math.nan if value is None else float(value)
