"""Detects clients that use protocols other than AMQP 0-9-1 and sums their traffic.

RabbitMQ counts this traffic per node but not per queue. See brokers.metrics.counters.uncounted.
"""

import math
import re
from collections.abc import Iterable

import numpy as np

from brokers.metrics.counters.uncounted import UNCOUNTED, UNCOUNTED_TRAFFIC, OtherProtocolCounts
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.types import Scrape
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.management.structs import ChannelDetails, Consumer
from brokers.registry.slots import ObjectName

_RECEIVED = "rabbitmq_global_messages_received_total"
_DELIVERED = "rabbitmq_global_messages_delivered_total"
_COUNTED, _STREAM = b"amqp091", b"stream"
_PROTOCOL, _QUEUE_TYPE = re.compile(rb'protocol="([^"]*)"'), re.compile(rb'queue_type="([^"]*)"')
# Prometheus does not list MQTT QoS 0 queues.
_NO_QUEUES = b"rabbit_mqtt_qos0_queue"
_SUMS = (
    f"{Kind.EXCHANGE}.published",
    *(f"{Kind.VHOST}.{name}" for name in ("published", "confirmed", "delivered", "acknowledged", "redelivered")),
)


def count_non_amqp091_traffic(answers: Scrape) -> OtherProtocolCounts:
    """Sum the nodes' counters. The totals are unknown if any node did not report its counters."""
    nodes = list((answers.exposed or {}).values())
    if not nodes or answers.has_missing_counters or not all(_RECEIVED in node and _DELIVERED in node for node in nodes):
        return OtherProtocolCounts()
    entered = left = read = 0.0
    for node in nodes:
        for labels, value in zip(*node[_RECEIVED], strict=True):
            if _extract_label(_PROTOCOL, labels) not in {_COUNTED, _STREAM}:
                entered += float(value)
        for labels, value in zip(*node[_DELIVERED], strict=True):
            kind = _extract_label(_QUEUE_TYPE, labels)
            if _extract_label(_PROTOCOL, labels) == _COUNTED or kind == _NO_QUEUES:
                continue
            if kind == b"rabbit_stream_queue":
                read += float(value)
            else:
                left += float(value)
    return OtherProtocolCounts(*(value if math.isfinite(value) else math.nan for value in (entered, left, read)))


def has_received_amqp10_messages(answers: Scrape) -> bool:
    counters = (node[_RECEIVED] for node in (answers.exposed or {}).values() if _RECEIVED in node)
    pairs = (pair for counter in counters for pair in zip(*counter, strict=True))
    return any(float(value) > 0 and _extract_label(_PROTOCOL, labels) == b"amqp10" for labels, value in pairs)


def list_consumer_protocols(consumers: Iterable[Consumer]) -> dict[ObjectName, tuple[str, ...]]:
    """Return the AMQP versions of each queue's consumers, except Warren.

    A consumer without a channel or statistics counts as both versions. MQTT has no channels, nor has STOMP from 4.4.
    """
    found: dict[ObjectName, set[str]] = {}
    for consumer in consumers:
        if consumer.is_warrens:
            continue
        protocols = found.setdefault(ObjectName(consumer.queue.vhost, consumer.queue.name), set())
        if not consumer.uses_amqp10:
            protocols.add(Protocol.AMQP091.value)
        if not consumer.channel.name:
            protocols.add(Protocol.AMQP10.value)
    return {name: tuple(sorted(protocols)) for name, protocols in found.items()}


def _extract_label(label: re.Pattern[bytes], labels: bytes) -> bytes:
    match = label.search(labels)
    return match[1] if match else b""


def explain_uncounted_traffic(snapshot: Snapshot) -> dict[str, str]:
    """Return a note for each vhost and exchange metric that omits the traffic of other protocols, if there is any."""
    if not np.nan_to_num(snapshot.table(Kind.QUEUE).column(UNCOUNTED)).any():
        return {}
    return dict.fromkeys(_SUMS, f"RabbitMQ does not count {UNCOUNTED_TRAFFIC} by vhost, exchange or queue.")


def detect_amqp091_only_queues(consumers: Iterable[Consumer]) -> dict[ObjectName, bool]:
    """Return, for each queue, whether all its consumers use AMQP 0-9-1.

    A queue is left out if the answer is unknown. AMQP 0-9-1 consumers are recognized by their channel name, because
    other consumers have none in RabbitMQ 4.3.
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
