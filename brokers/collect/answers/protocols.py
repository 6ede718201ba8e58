"""Which clients use another protocol than AMQP 0-9-1, and how much the nodes counted of them. Pure.

RabbitMQ counts what they send and take by node, and in no counter of a queue: see brokers.lag.uncounted.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable

import numpy as np

from brokers.collect.answers.types import Scrape
from brokers.lag.uncounted import UNCOUNTED, ByProtocol
from brokers.rabbitmq.structs import ChannelDetails, Consumer
from brokers.registry.slots import ObjectName
from brokers.series.codec import Frame
from brokers.series.metrics import Kind

_RECEIVED = "rabbitmq_global_messages_received_total"
_DELIVERED = "rabbitmq_global_messages_delivered_total"
_COUNTED, _STREAM = b"amqp091", b"stream"
_PROTOCOL, _QUEUE_TYPE = re.compile(rb'protocol="([^"]*)"'), re.compile(rb'queue_type="([^"]*)"')
# Queues of MQTT's QoS 0 are in no list of Prometheus.
_NO_QUEUES = b"rabbit_mqtt_qos0_queue"
_SUMS = (
    f"{Kind.EXCHANGE}.published",
    *(f"{Kind.VHOST}.{name}" for name in ("published", "confirmed", "delivered", "acknowledged", "redelivered")),
)


def by_protocol(answers: Scrape) -> ByProtocol:
    """Return what the nodes counted of messages by other protocols; unknown where one of them did not report."""
    nodes = list((answers.exposed or {}).values())
    if not nodes or answers.uncounted or not all(_RECEIVED in node and _DELIVERED in node for node in nodes):
        return ByProtocol()
    entered = left = read = 0.0
    for node in nodes:
        for labels, value in zip(*node[_RECEIVED], strict=True):
            if _of(_PROTOCOL, labels) not in {_COUNTED, _STREAM}:
                entered += float(value)
        for labels, value in zip(*node[_DELIVERED], strict=True):
            kind = _of(_QUEUE_TYPE, labels)
            if _of(_PROTOCOL, labels) == _COUNTED or kind == _NO_QUEUES:
                continue
            if kind == b"rabbit_stream_queue":
                read += float(value)
            else:
                left += float(value)
    return ByProtocol(*(value if math.isfinite(value) else math.nan for value in (entered, left, read)))


def _of(label: re.Pattern[bytes], labels: bytes) -> bytes:
    match = label.search(labels)
    return match[1] if match else b""


def untold(frame: Frame) -> dict[str, str]:
    """Return why counts of vhosts and exchanges may be unknown in a snapshot, by `kind.metric`.

    Why those of a queue are, its own `uncounted` tells.
    """
    if not np.nan_to_num(frame.table(Kind.QUEUE).column(UNCOUNTED)).any():
        return {}
    return dict.fromkeys(_SUMS, "RabbitMQ does not count AMQP 1.0 and MQTT traffic by vhost, exchange or queue.")


def consumers_counted(consumers: Iterable[Consumer]) -> dict[ObjectName, bool]:
    """Return of each queue whether all its consumers use AMQP 0-9-1; without those of which that is not told.

    Only they have a channel: for one by AMQP 1.0 there is none, for MQTT and streams it has no name [measured on 4.3].
    """
    by_queue: dict[ObjectName, bool] = {}
    untold = set()
    for consumer in consumers:
        name = ObjectName(consumer.queue.vhost, consumer.queue.name)
        if isinstance(consumer.channel_details, ChannelDetails):
            by_queue[name] = by_queue.get(name, True) and bool(consumer.channel_details.name)
        else:
            untold.add(name)
    return {name: counted for name, counted in by_queue.items() if not counted or name not in untold}
