"""Maps the metrics of RabbitMQ's Prometheus plugin, kbudde/rabbitmq_exporter and Telegraf to Warren's."""

import re
from dataclasses import dataclass
from typing import Final

from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.metrics.series.metrics import Kind

# Only convertible as `time() - timestamp`.
HEAD_TIMESTAMP: Final = "head_message_timestamp"
# A flag that becomes a threshold on `fd_share`.
FD_ALARM: Final = "fd_alarm"
PER_NODE: Final = "If Prometheus has this value for each node, note that Warren checks the cluster's total."
_IN_PARTS: Final = "Warren checks the total. RabbitMQ's plugin splits this metric by node, protocol or channel."
_PER_QUEUE: Final = (
    "Warren checks each queue. If Prometheus scrapes aggregated metrics (the plugin's default), "
    "the original checks each node's total."
)
_ALL_DELIVERIES: Final = "Warren counts all deliveries: with manual or automatic acks, and basic.get."


@dataclass(frozen=True, slots=True)
class Metric:
    """The Warren metric for a Prometheus metric. For a counter, `measure` is its rate."""

    kind: Kind
    measure: str
    # How the metrics differ unless the expression sums them.
    unsummed_note: str = ""
    # How the metrics differ unless the expression names or groups queues.
    unscoped_note: str = ""
    note: str = ""
    # The Prometheus value when Warren's is 1.
    scale: float = 1


def _define(
    kind: Kind, names: dict[str, str], unsummed: str = "", *, unscoped: str = "", note: str = ""
) -> dict[str, Metric]:
    return {
        name: Metric(kind, measure, unsummed, unscoped, note)
        for measure, text in names.items()
        for name in text.split()
    }


# The names omit `rabbitmq_` and `rabbitmq_detailed_`.
METRICS: Final = {
    **_define(
        Kind.QUEUE,
        {
            "ready": "queue_messages_ready",
            "unacked": "queue_messages_unacked",
            "total": "queue_messages",
            "consumers": "queue_consumers",
            "capacity": "queue_consumer_capacity queue_consumer_utilisation",
            "message_bytes": "queue_messages_bytes",
            "memory": "queue_process_memory_bytes",
        },
        unscoped=_PER_QUEUE,
    ),
    **_define(
        Kind.QUEUE,
        {
            "unacked": "queue_messages_unacknowledged queue_messages_unack",
            "message_bytes": "queue_message_bytes",
            "memory": "queue_memory",
            "stream_lag": "stream_consumer_max_offset_lag",
            "publish_rate": "queue_messages_publish_rate",
            "ack_rate": "queue_messages_ack_total queue_messages_acked_total",
            "redeliver_rate": "queue_messages_redelivered_total",
            HEAD_TIMESTAMP: "queue_head_message_timestamp",
        },
    ),
    **_define(
        Kind.QUEUE,
        {
            "publish_rate": "queue_messages_published_total queue_exchange_messages_published_total",
            "ack_rate": "channel_messages_acked_total",
            "redeliver_rate": "channel_messages_redelivered_total",
        },
        "Warren checks each queue's total. RabbitMQ's plugin splits this metric by channel or exchange.",
        unscoped=_PER_QUEUE,
    ),
    **_define(
        Kind.QUEUE,
        {
            "deliver_rate": "queue_messages_delivered_total queue_messages_delivered_ack_total "
            "queue_messages_deliver_rate channel_messages_delivered_total channel_messages_delivered_ack_total",
        },
        unscoped=_PER_QUEUE,
        note=_ALL_DELIVERIES,
    ),
    **_define(
        Kind.EXCHANGE,
        {
            "publish_rate": "exchange_messages_published_in_total",
            "route_rate": "exchange_messages_published_out_total",
        },
    ),
    **_define(
        Kind.EXCHANGE,
        {
            "publish_rate": "exchange_messages_published_total channel_messages_published_total",
            "confirm_rate": "exchange_messages_confirmed_total channel_messages_confirmed_total",
            "return_rate": "exchange_messages_unroutable_returned_total channel_messages_unroutable_returned_total",
            "drop_rate": "exchange_messages_unroutable_dropped_total channel_messages_unroutable_dropped_total",
        },
        _IN_PARTS,
    ),
    **_define(
        Kind.NODE,
        {
            "running": "running node_running",
            "memory_used": "process_resident_memory_bytes node_mem_used",
            "memory_limit": "resident_memory_limit_bytes node_mem_limit",
            "disk_free": "disk_space_available_bytes node_disk_free",
            "disk_limit": "disk_space_available_limit_bytes node_disk_free_limit",
            "fd_used": "process_open_fds fd_used node_fd_used",
            "fd_limit": "process_max_fds fd_available fd_total node_fd_total",
            "processes_used": "erlang_processes_used node_proc_used",
            "processes_limit": "erlang_processes_limit node_proc_total",
            "memory_alarm": "alarms_memory_used_watermark node_mem_alarm",
            "disk_alarm": "alarms_free_disk_space_watermark node_disk_free_alarm",
            FD_ALARM: "alarms_file_descriptor_limit",
            "uptime": "erlang_uptime_seconds",
        },
    ),
    "uptime": Metric(Kind.NODE, "uptime", scale=1000),
    "erlang_vm_dist_node_state": Metric(
        Kind.NODE,
        "running",
        note="Warren doesn't see each link between nodes. It fires for any node that the cluster reports as down, "
        "even a stopped one. The original fires only while a link is being established.",
        scale=3,
    ),
    "connections": Metric(
        Kind.NODE,
        "connections",
        "Warren checks each node, which requires RabbitMQ's Prometheus plugin. For the cluster's total, "
        "as in the kbudde exporter, write sum(rabbitmq_connections).",
    ),
    "partitions": Metric(Kind.BROKER, "partitioned", "Warren fires one alert for the cluster, not one for each node."),
    **_define(
        Kind.BROKER,
        {
            STALENESS: "up",
            "ready": "queue_messages_ready_global",
            "unacked": "queue_messages_unacknowledged_global",
            "total": "queue_messages_global",
            "publish_rate": "messages_publish_rate",
            "connections": "connectionsTotal",
            "channels": "channelsTotal",
            "consumers": "consumersTotal",
            "queues": "queuesTotal",
            "exchanges": "exchanges exchangesTotal",
        },
    ),
    **_define(
        Kind.BROKER,
        {
            "channels": "channels",
            "consumers": "consumers",
            "queues": "queues",
            "connection_open_rate": "connections_opened_total",
            "connection_close_rate": "connections_closed_total",
            "channel_open_rate": "channels_opened_total",
            "channel_close_rate": "channels_closed_total",
            "queue_create_rate": "queues_created_total",
            "queue_delete_rate": "queues_deleted_total",
        },
        PER_NODE,
    ),
    **_define(
        Kind.BROKER,
        {
            "consumers": "global_consumers",
            "unconfirmed": "channel_messages_unconfirmed",
            "publish_rate": "global_messages_received_total",
            "confirm_rate": "global_messages_confirmed_total",
            "deliver_rate": "global_messages_delivered_total",
            "ack_rate": "global_messages_acknowledged_total",
            "redeliver_rate": "global_messages_redelivered_total",
            "return_rate": "global_messages_unroutable_returned_total",
            "drop_rate": "global_messages_unroutable_dropped_total",
            "dead_letter_rejected_rate": "global_messages_dead_lettered_rejected_total",
            "dead_letter_expired_rate": "global_messages_dead_lettered_expired_total",
            "dead_letter_maxlen_rate": "global_messages_dead_lettered_maxlen_total",
            "dead_letter_delivery_limit_rate": "global_messages_dead_lettered_delivery_limit_total",
        },
        _IN_PARTS,
    ),
}

# The plugin has these series only for objects with such traffic, a timestamped message or a stream consumer.
ONLY_IF_ACTIVE: Final = re.compile(
    r"(channel|exchange|queue_exchange)_messages_\w+_total"
    r"|queue_messages_(published|delivered|delivered_ack|acked|redelivered)_total"
    r"|queue_head_message_timestamp|stream_consumer_max_offset_lag"
)

# The Warren metrics that are computed from two others.
COMBINATIONS: Final = {
    ("memory_used", "/", "memory_limit"): "memory_share",
    ("fd_used", "/", "fd_limit"): "fd_share",
    ("processes_used", "/", "processes_limit"): "processes_share",
    ("disk_free", "/", "disk_limit"): "disk_margin",
    ("redeliver_rate", "/", "deliver_rate"): "redeliver_ratio",
    ("ready", "+", "unacked"): "total",
    ("return_rate", "+", "drop_rate"): "unroutable_rate",
    ("connection_open_rate", "+", "connection_close_rate"): "connection_churn",
    ("channel_open_rate", "+", "channel_close_rate"): "channel_churn",
    ("queue_create_rate", "+", "queue_delete_rate"): "queue_churn",
}
COMBINATIONS.update({(b, "+", a): name for (a, operator, b), name in COMBINATIONS.items() if operator == "+"})
