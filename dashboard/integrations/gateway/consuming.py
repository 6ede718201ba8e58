"""Answers a management API `get` that removes messages, unless masking would hide a part of them."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from brokers.core import clock
from brokers.messages.content.reading import ContentReader
from brokers.messages.models import load_queue_protocol
from brokers.messages.reading.consuming.memory_budget import REORDERED
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.peek.queue_read import AT_DELIVERY_LIMIT
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.reading.peek.survey import QueueSurvey
from brokers.messages.reading.protocols.choice import retry_after_conversion_error
from brokers.messages.reading.protocols.traffic import has_had_amqp10
from brokers.messages.reading.queue_lock import QueueLock, lock_queue
from brokers.messages.reading.queues.counts import fetch_queue_counts, wait_for_requeue
from brokers.messages.reading.queues.facts import QueueInfo, fetch_queue_info, get_queue_amqp_address
from brokers.messages.reading.queues.planning import CrashProtection, RequeueMethod, can_requeue_safely
from brokers.messages.reading.read_decision import apply_temporary_policy, decide_from_info, protect_requeue
from brokers.messages.store.storage import read_delivery_count, store_messages
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.properties import get_original
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.amqp10.switching import ConsumingChannel, Protocol
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError

REVEAL_HEADER: Final = "Warren-Reveal-Reason"
_OTHER_PROTOCOL: Final = "RabbitMQ can't deliver some messages over AMQP 0-9-1. Archive or replay them."
_MASKED: Final = (
    "a message has masked values that would be lost. "
    f"Use ack_requeue_true, or send a {REVEAL_HEADER} header if you have the permission to reveal masked data."
)
# A channel sends a quorum queue 32 commands, and the rest once those are committed (seen on RabbitMQ 4.3).
_SETTLED_AT_ONCE: Final = 30
_SETTLE_S: Final = 1.0


def consume_messages(
    broker: Broker, vhost: str, queue: str, count: int, reader: ContentReader, *, rejects: bool
) -> tuple[list[PeekedMessage], int]:
    """Remove up to `count` messages as RabbitMQ's API does. Return them, and how many were ready before.

    RabbitMQ would remove them before Warren could check them, so Warren reads them itself. Raises ActionRefusedError,
    QueueBusyError or BrokerError.
    """
    return retry_after_conversion_error(lambda: _consume(broker, vhost, queue, count, reader, rejects=rejects))


def _consume(
    broker: Broker, vhost: str, queue: str, count: int, reader: ContentReader, *, rejects: bool
) -> tuple[list[PeekedMessage], int]:
    deliveries: list[Delivery] = []
    with lock_queue(broker, vhost, queue) as hold:
        info = fetch_queue_info(broker, vhost, queue, max(1, count))
        if info.facts.queue_type == "stream":
            raise ActionRefusedError(f"{queue} is a stream, and RabbitMQ's `get` does not support streams.")
        with _connect(broker, vhost, info) as connection:
            protocols, archived = _choose_protocols(hold, info, connection, count, rejects=rejects)
            ready = fetch_queue_counts(connection, queue)[0] or 0
            channel = protocols.open_channel(connection, is_quorum=info.facts.queue_type == "quorum")
            count = protocols.limit(count)
            cause = ""
            with hold.begin_read(info):
                while not cause and len(deliveries) < count and (delivery := channel.get(queue.encode())):
                    deliveries.append(delivery)
                    if hold.copies:
                        hold.copies.receive(channel, [delivery])
                    cause = _find_loss(protocols.adapt(delivery), reader)
            # A quorum queue puts requeued messages behind those that were requeued earlier.
            is_reordered = min(hold.requeued_count, ready) > len(deliveries)
            if cause:
                at_limit = _requeue(hold, info, channel, deliveries)
                archived += at_limit
                ready -= at_limit
            else:
                # A safety queue would catch rejected messages, where the queue itself would drop them.
                drops = hold.has_safety_queue and not info.facts.dead_letter_policy
                _remove(hold, channel, deliveries, rejects=rejects and not drops)
            _close_when_settled(channel, info.facts.queue_type, len(deliveries))
            hold.end_read()
            if cause and not info.facts.consumers:
                # A temporary policy must stay until then.
                wait_for_requeue(connection, queue, ready)
    if cause:
        raise ActionRefusedError(_describe_refusal(cause, archived + hold.rescued, is_reordered=is_reordered))
    messages = [
        PeekedMessage(position, RawMessage(one.exchange, one.routing_key, one.properties, one.body), one.redelivered)
        for position, one in enumerate(deliveries, 1)
    ]
    return messages, ready


def _connect(broker: Broker, vhost: str, info: QueueInfo) -> Connection:
    try:
        return connect(get_queue_amqp_address(broker, vhost, info), "Warren: gateway")
    except BrokerError as error:
        error.remedy += f" Warren needs AMQP to check for masked values, unless you send a {REVEAL_HEADER} header."
        raise


def _choose_protocols(
    hold: QueueLock, info: QueueInfo, connection: Connection, count: int, *, rejects: bool
) -> tuple[ReadProtocols, int]:
    """Read over 0-9-1, as RabbitMQ's API does, wherever it can carry the message. Also count what a survey archived."""
    has_failed = load_queue_protocol(hold.broker.pk, hold.vhost, hold.queue).failed_over
    if has_failed or has_had_amqp10(hold.broker, asks_broker=False):
        if rejects and info.facts.dead_letter_policy:
            # Like a route in an argument, this one must not be redirected.
            info = replace(info, facts=replace(info.facts, dead_letter_argument=True))
        # A failed read is a requeue.
        info, _ = apply_temporary_policy(hold, *decide_from_info(hold.broker, info))
    survey = QueueSurvey(hold, info, [connection])
    return survey.choose_protocols(count, handler=Protocol.AMQP091), survey.archived


def _find_loss(message: Delivery, reader: ContentReader) -> str:
    """Return why the response would lack a part of the message, if it would."""
    if reader.read(message).masked_value_count:
        return _MASKED
    return _OTHER_PROTOCOL if message.obstacle and get_original(message.properties) else ""


def _remove(hold: QueueLock, channel: ConsumingChannel, messages: Sequence[Delivery], *, rejects: bool = False) -> None:
    for message in messages:
        if rejects:
            channel.reject(message.tag)
        else:
            channel.ack(message.tag)
    if hold.copies:
        hold.copies.acknowledge(channel, [message.tag for message in messages])


def _requeue(hold: QueueLock, info: QueueInfo, channel: ConsumingChannel, held: Sequence[Delivery]) -> int:
    """Requeue the messages as a peek does. Return how many had to be archived instead."""
    highest = max(read_delivery_count(message) or 0 for message in held)
    # The read has succeeded, so only the delivery limit matters now.
    facts = replace(
        info.facts, highest_count=highest, auto_delete=False, exclusive_consumer=False, single_active_consumer=False
    )
    info, plan = apply_temporary_policy(hold, *decide_from_info(hold.broker, replace(info, facts=facts)))
    has_policy = plan.guard in {CrashProtection.RAISED_LIMIT, CrashProtection.SAFETY_QUEUE} and not plan.may_archive_all
    limit = facts.version, facts.queue_type, facts.delivery_limit
    doomed = [
        one
        for one in held
        if not has_policy and not can_requeue_safely(*limit, read_delivery_count(one), plan.give_back)
    ]
    if doomed:
        notes = [hold.build_archive_note(message, AT_DELIVERY_LIMIT) for message in doomed]
        store_messages(hold.broker, info.record.vhost, info.record.name, doomed, "", notes)
        _remove(hold, channel, doomed)
    protect_requeue(hold, info, plan)
    if plan.give_back is RequeueMethod.NACK and len(doomed) < len(held):
        # The tag 0 stands for all unacked messages.
        channel.requeue(0, multiple=True)
    if facts.queue_type == "quorum":
        hold.record_requeued_messages(max(hold.requeued_count, len(held)) - len(doomed))
    return len(doomed)


def _describe_refusal(cause: str, archived: int, *, is_reordered: bool) -> str:
    refusal = f"Nothing was consumed, because {cause}"
    if is_reordered:
        refusal += f" {REORDERED}"
    return f"{refusal} Moved to Warren's archive, at their delivery limit: {archived}." if archived else refusal


def _close_when_settled(channel: ConsumingChannel, queue_type: str, count: int) -> None:
    """Wait for the acks that the channel holds back, which closing would drop. No reply reports them."""
    if isinstance(channel, Channel) and queue_type == "quorum" and count > _SETTLED_AT_ONCE:
        # Any synchronous call ensures that RabbitMQ has received the acks.
        channel.set_prefetch(0)
        clock.sleep(_SETTLE_S)
    channel.close()
