"""Converts management API responses to arrays of metric values."""

import math
from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from brokers.polling.responses.types import NodeReport, ObjectMetrics
from brokers.rabbitmq.management.structs import Exchange, MessageStats, Node, Overview, Queue, Vhost


def build_node_reports(nodes: list[Node] | None) -> tuple[NodeReport, ...] | None:
    if nodes is None:
        return None
    return tuple(
        NodeReport(
            name=node.name,
            running=node.running,
            memory_used=_to_float_or_nan(node.mem_used),
            memory_limit=_to_float_or_nan(node.mem_limit),
            memory_alarm=node.mem_alarm,
            disk_free=_to_float_or_nan(node.disk_free),
            disk_limit=_to_float_or_nan(node.disk_free_limit),
            disk_alarm=node.disk_free_alarm,
            fd_used=_to_float_or_nan(node.fd_used),
            fd_limit=_to_float_or_nan(node.fd_total),
            processes_used=_to_float_or_nan(node.proc_used),
            processes_limit=_to_float_or_nan(node.proc_total),
            uptime_s=_to_float_or_nan(node.uptime) / 1000,
            partitions=None if node.partitions is None or not node.running else tuple(node.partitions),
            runs=_build_node_fingerprint(node),
        )
        for node in nodes
        if node.name
    )


def _build_node_fingerprint(node: Node) -> str:
    parts = (node.version, node.rates_mode, *sorted(node.enabled_plugins or ()))
    return " ".join(part for part in parts if part)


def extract_queue_metrics(queues: list[Queue] | None, *, counted: bool) -> ObjectMetrics | None:
    """`counted` means that the broker collects message statistics, so a missing counter is zero, not unknown."""
    if queues is None:
        return None
    ready = _to_float_array(queue.messages_ready for queue in queues)
    unacked = _to_float_array(queue.messages_unacknowledged for queue in queues)
    stats = [queue.stats for queue in queues]
    counters = _extract_message_counters(stats, counted=counted)
    auto_acked = _to_float_array((counts.deliver_no_ack or 0) + (counts.get_no_ack or 0) for counts in stats)
    return ObjectMetrics(
        [(queue.vhost, queue.name) for queue in queues],
        {
            "ready": ready,
            "unacked": unacked,
            "held_back": count_messages_neither_ready_nor_unacked(
                _to_float_array(queue.messages for queue in queues), ready, unacked
            ),
            "consumers": _to_float_array(queue.consumers for queue in queues),
            "capacity": _to_float_array(queue.consumer_capacity for queue in queues),
            "message_bytes": _to_float_array(queue.message_bytes for queue in queues),
            "memory": _to_float_array(queue.memory for queue in queues),
            **counters,
            "auto_acked": np.where(np.isnan(counters["delivered"]), np.nan, auto_acked),
        },
    )


def count_messages_neither_ready_nor_unacked(
    messages: NDArray[np.float64], ready: NDArray[np.float64], unacked: NDArray[np.float64]
) -> NDArray[np.float64]:
    with np.errstate(over="ignore"):  # only impossible values overflow
        others = messages - ready - unacked
        return np.maximum(others, 0.0)


def extract_exchange_metrics(exchanges: list[Exchange] | None, *, counted: bool) -> ObjectMetrics | None:
    """Return the number of messages that each exchange received and routed."""
    if exchanges is None:
        return None
    columns = {
        "published": _to_float_array(exchange.stats.publish_in for exchange in exchanges),
        "routed": _to_float_array(exchange.stats.publish_out for exchange in exchanges),
    }
    return ObjectMetrics(
        [(exchange.vhost, exchange.name) for exchange in exchanges],
        {name: np.nan_to_num(values) if counted else values for name, values in columns.items()},
    )


def extract_vhost_metrics(vhosts: list[Vhost] | None, *, counted: bool) -> ObjectMetrics | None:
    if vhosts is None:
        return None
    stats = [vhost.stats for vhost in vhosts]
    publishers = {
        "confirmed": _to_float_array(counts.confirm for counts in stats),
        "returned": _to_float_array(counts.return_unroutable for counts in stats),
        "dropped": _to_float_array(counts.drop_unroutable for counts in stats),
    }
    columns = {name: np.nan_to_num(values) if counted else values for name, values in publishers.items()}
    return ObjectMetrics(
        [("", vhost.name) for vhost in vhosts], _extract_message_counters(stats, counted=counted) | columns
    )


def extract_overview_metrics(overview: Overview | None, *, counted: bool) -> dict[str, float] | None:
    """Return broker-wide counters and gauges by metric name."""
    if overview is None:
        return None
    stats, totals, churn, messages = overview.stats, overview.totals, overview.churn, overview.message_totals
    counts = {
        "published": stats.publish,
        "confirmed": stats.confirm,
        "delivered": stats.deliver_get,
        "acknowledged": stats.ack,
        "redelivered": stats.redeliver,
        "returned": stats.return_unroutable,
        "dropped": stats.drop_unroutable,
    }
    figures = {
        name: _to_float_or_nan(value if value is not None or not counted else 0) for name, value in counts.items()
    }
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
    return figures | {name: _to_float_or_nan(value) for name, value in gauges.items()}


def _extract_message_counters(stats: list[MessageStats], *, counted: bool) -> dict[str, NDArray[np.float64]]:
    """Return one array per message counter. If `counted` is true, missing values are 0 instead of NaN."""
    columns = {
        "published": _to_float_array(counts.publish for counts in stats),
        "delivered": _to_float_array(counts.deliver_get for counts in stats),
        "acknowledged": _to_float_array(counts.ack for counts in stats),
        "redelivered": _to_float_array(counts.redeliver for counts in stats),
    }
    return {name: np.nan_to_num(values) if counted else values for name, values in columns.items()}


def _to_float_array(values: Iterable[float | None]) -> NDArray[np.float64]:
    return np.array([math.nan if value is None else value for value in values], dtype=np.float64)


def _to_float_or_nan(value: float | None) -> float:
    return math.nan if value is None else float(value)
