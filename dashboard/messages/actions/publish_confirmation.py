"""Previews what full queues would drop to make room for published messages."""

import hashlib
from collections.abc import Iterable
from dataclasses import replace

import msgspec

from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.operations.queries.publish_losses import Arrivals
from dashboard.operations.queries.queue_counter import QueueCounter


def preview_publish(
    broker: Broker, vhost: str, exchange: str, messages: Iterable[RawMessage], key: str | None = None
) -> Preview:
    """If `key` is given, it replaces each message's routing key. Raises BrokerError."""
    digest = hashlib.sha256()
    with QueueCounter(broker, patient=True) as counter:
        arrivals = Arrivals(counter, vhost, exchange)
        for message in messages:
            digest.update(msgspec.msgpack.encode([message.routing_key, message.properties, message.body]))
            arrivals.add(message if key is None else replace(message, routing_key=key.encode()))
        losses = arrivals.find_losses()
    request = [vhost, exchange, key, digest.hexdigest()]
    return Preview(DestructiveAction.PUBLISH, (broker,), request, "Publish anyway", losses, vhost=vhost)
