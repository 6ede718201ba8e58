"""Answers a management API `get` that removes messages, unless masking would hide a part of them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from brokers.core import clock
from brokers.messages.content.reading import ContentReader
from brokers.messages.delivery_limit.requeue_copies import RequeueCopies
from brokers.messages.peek.planning import RequeueMethod
from brokers.messages.peek.report import PeekedMessage
from brokers.messages.queues.counts import fetch_queue_counts
from brokers.messages.queues.facts import fetch_queue_info, get_queue_amqp_address
from brokers.messages.reading.read_decision import decide_read
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError

REVEAL_HEADER: Final = "Warren-Reveal-Reason"
_HAS_MASKS: Final = (
    "Nothing was removed from the queue, because a message has masked values that would be lost. "
    f"Use ack_requeue_true, or send a {REVEAL_HEADER} header if you have the permission to reveal masked data."
)
# A channel sends a quorum queue 32 commands, and the rest once those are committed (seen on RabbitMQ 4.3).
_SETTLED_AT_ONCE: Final = 30
_SETTLE_S: Final = 1.0


def consume_messages(
    broker: Broker, vhost: str, queue: str, count: int, reader: ContentReader, *, rejects: bool
) -> tuple[list[PeekedMessage], int]:
    """Remove up to `count` messages as RabbitMQ's API does. Return them, and how many were ready before.

    RabbitMQ would remove them before Warren could check them, so Warren reads them itself. Raises ActionRefusedError
    or BrokerError.
    """
    info = fetch_queue_info(broker, vhost, queue, max(1, count))
    if info.facts.queue_type == "stream":
        raise ActionRefusedError(f"{queue} is a stream, and RabbitMQ's `get` does not support streams.")
    deliveries: list[Delivery] = []
    with connect(get_queue_amqp_address(broker, vhost, info), "Warren: gateway") as connection:
        ready = fetch_queue_counts(connection, queue)[0] or 0
        channel = connection.channel()
        while len(deliveries) < count and (delivery := channel.get(queue.encode())):
            deliveries.append(delivery)
            if reader.read(delivery).masked_value_count:
                _requeue(broker, vhost, queue, channel, deliveries)
                raise ActionRefusedError(_HAS_MASKS)
        for delivery in deliveries:
            if rejects:
                channel.reject(delivery.tag, requeue=False)
            else:
                channel.ack(delivery.tag)
        _close_when_settled(channel, info.facts.queue_type, len(deliveries))
    messages = [
        PeekedMessage(position, RawMessage(one.exchange, one.routing_key, one.properties, one.body), one.redelivered)
        for position, one in enumerate(deliveries, 1)
    ]
    return messages, ready


def _requeue(broker: Broker, vhost: str, queue: str, channel: Channel, held: Sequence[Delivery]) -> None:
    info, plan = decide_read(broker, vhost, queue, len(held))
    copies = RequeueCopies(broker, info) if info.facts.queue_type == "quorum" else None
    if copies:
        copies.receive(channel, held)
        copies.store_before_requeue()
    if plan.give_back is RequeueMethod.NACK:
        channel.requeue(held[-1].tag, multiple=True)
    _close_when_settled(channel, info.facts.queue_type, len(held))
    if copies:
        copies.finish(is_requeued=True)


def _close_when_settled(channel: Channel, queue_type: str, count: int) -> None:
    """Wait for the acks that the channel holds back, which closing would drop. No reply reports them."""
    if queue_type == "quorum" and count > _SETTLED_AT_ONCE:
        # Any synchronous call ensures that RabbitMQ has received the acks.
        channel.set_prefetch(0)
        clock.sleep(_SETTLE_S)
    channel.close()
