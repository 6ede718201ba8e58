"""Maps Warren's metric names to RabbitMQ's Prometheus metric families."""

DEAD_LETTERED = "rabbitmq_global_messages_dead_lettered_"
# The dead-letter reasons that RabbitMQ has counters for.
REASONS = ("rejected", "expired", "maxlen", "delivery_limit")
# Per-node counters, which are summed to get cluster totals.
GLOBAL_COUNTERS: dict[str, tuple[str, ...]] = {
    "published": ("rabbitmq_global_messages_received_total",),
    "confirmed": ("rabbitmq_global_messages_confirmed_total",),
    "received_confirm": ("rabbitmq_global_messages_received_confirm_total",),
    "delivered": ("rabbitmq_global_messages_delivered_total",),
    "acknowledged": ("rabbitmq_global_messages_acknowledged_total",),
    "redelivered": ("rabbitmq_global_messages_redelivered_total",),
    "returned": ("rabbitmq_global_messages_unroutable_returned_total",),
    "dropped": ("rabbitmq_global_messages_unroutable_dropped_total",),
    "dead_lettered": tuple(f"{DEAD_LETTERED}{reason}_total" for reason in REASONS),
    **{f"dead_lettered_{reason}": (f"{DEAD_LETTERED}{reason}_total",) for reason in REASONS},
    "connections_opened": ("rabbitmq_connections_opened_total",),
    "connections_closed": ("rabbitmq_connections_closed_total",),
    "channels_opened": ("rabbitmq_channels_opened_total",),
    "channels_closed": ("rabbitmq_channels_closed_total",),
    "queues_created": ("rabbitmq_queues_created_total",),
    "queues_deleted": ("rabbitmq_queues_deleted_total",),
}
NODE_GAUGES = {
    "memory_used": "rabbitmq_process_resident_memory_bytes",
    "memory_limit": "rabbitmq_resident_memory_limit_bytes",
    "disk_free": "rabbitmq_disk_space_available_bytes",
    "disk_limit": "rabbitmq_disk_space_available_limit_bytes",
    "fd_used": "rabbitmq_process_open_fds",
    "fd_limit": "rabbitmq_process_max_fds",
    "processes_used": "rabbitmq_erlang_processes_used",
    "processes_limit": "rabbitmq_erlang_processes_limit",
    "memory_alarm": "rabbitmq_alarms_memory_used_watermark",
    "disk_alarm": "rabbitmq_alarms_free_disk_space_watermark",
    "uptime": "rabbitmq_erlang_uptime_seconds",
    "connections": "rabbitmq_connections",
}
CHANNELS = "rabbitmq_channels"
# Messages awaiting a publisher confirm, per open channel in any vhost.
UNCONFIRMED = "rabbitmq_detailed_channel_messages_unconfirmed"
# Every node lists all vhosts in this family.
VHOST_STATUS = "rabbitmq_cluster_vhost_status"

READY = "rabbitmq_detailed_queue_messages_ready"
# Includes messages that are neither ready nor unacknowledged.
MESSAGES = "rabbitmq_detailed_queue_messages"
QUEUE_GAUGES = {
    "ready": READY,
    "unacked": "rabbitmq_detailed_queue_messages_unacked",
    "consumers": "rabbitmq_detailed_queue_consumers",
}
# Available since RabbitMQ 4.0. `delivered` sums deliveries and basic.get, with manual or automatic acknowledgment.
QUEUE_COUNTERS = {
    "published": ("rabbitmq_detailed_queue_exchange_messages_published_total",),
    "delivered": (
        "rabbitmq_detailed_queue_messages_delivered_ack_total",
        "rabbitmq_detailed_queue_messages_delivered_total",
        "rabbitmq_detailed_queue_get_ack_total",
        "rabbitmq_detailed_queue_get_total",
    ),
    "auto_acked": ("rabbitmq_detailed_queue_messages_delivered_total", "rabbitmq_detailed_queue_get_total"),
    "acknowledged": ("rabbitmq_detailed_queue_messages_acked_total",),
    "redelivered": ("rabbitmq_detailed_queue_messages_redelivered_total",),
}
# These belong to the queue_metrics family, reported by the queue's leader node. The family is expensive for the broker,
# so only some polls request it.
QUEUE_SELDOM = {
    "capacity": "rabbitmq_detailed_queue_consumer_capacity",
    "message_bytes": "rabbitmq_detailed_queue_messages_bytes",
    "memory": "rabbitmq_detailed_queue_process_memory_bytes",
}
QUEUE_HEAD = "rabbitmq_detailed_queue_head_message_timestamp"
# Each node reports this for its own stream protocol consumers (RabbitMQ 4.0 and later).
STREAM_LAG = "rabbitmq_detailed_stream_consumer_max_offset_lag"

# Available since RabbitMQ 4.0. Counts from closed channels are retained (measured on 4.0.5 and 4.3.6).
EXCHANGE_COUNTERS = {
    "published": "rabbitmq_detailed_exchange_messages_published_total",
    "confirmed": "rabbitmq_detailed_exchange_messages_confirmed_total",
    "returned": "rabbitmq_detailed_exchange_messages_unroutable_returned_total",
    "dropped": "rabbitmq_detailed_exchange_messages_unroutable_dropped_total",
}
# Vhost counters are summed from the vhost's queues and exchanges.
VHOST_BY_QUEUE = ("delivered", "acknowledged", "redelivered")
VHOST_BY_EXCHANGE = ("published", "confirmed", "returned", "dropped")
VHOST_COUNTERS = (*VHOST_BY_EXCHANGE, *VHOST_BY_QUEUE)

# All families that Warren reads from `/metrics` and `/metrics/detailed`.
PLAIN_NAMES = frozenset(
    {CHANNELS, *NODE_GAUGES.values(), *(name for names in GLOBAL_COUNTERS.values() for name in names)}
)
DETAILED_NAMES = frozenset(
    {
        *QUEUE_GAUGES.values(),
        MESSAGES,
        *(name for names in QUEUE_COUNTERS.values() for name in names),
        *QUEUE_SELDOM.values(),
        *(QUEUE_HEAD, STREAM_LAG, UNCONFIRMED, VHOST_STATUS),
        *EXCHANGE_COUNTERS.values(),
    }
)
