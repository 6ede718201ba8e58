"""Empties and deletes a safety queue, which has caught messages that a read took over their delivery limit."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from brokers.core import clock
from brokers.messages.models import QueueHold
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.protocols import isolation
from brokers.messages.reading.protocols.choice import (
    ProtocolChoice,
    Survey,
    retry_after_conversion_error,
)
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import ChannelClosedError, build_reply_timeout_error
from brokers.rabbitmq.errors import ErrorKind, ResponseError
from brokers.registry.connections import get_amqp_address, get_api_as_management_user
from brokers.registry.models import Broker

_PRECONDITION_FAILED: Final = 406
# If a non-empty safety queue delivers nothing for this long, its cleanup is postponed.
_SILENCE_S: Final = 20.0

type Store = Callable[[Sequence[Delivery]], None]


def delete_safety_queue(broker: Broker, row: QueueHold, store: Store) -> None:
    """Pass each message to `store`, and delete the queue. Raises BrokerError, and NotFoundError if it is missing."""
    queue = get_api_as_management_user(broker).fetch_queue(row.vhost, row.safety_queue)
    row.stranded = row.stranded or queue.messages or 0
    if queue.type == "quorum" and queue.messages_unacknowledged:
        raise _build_queue_in_use_error(row)
    # Quorum queues don't support the flags if-empty and if-unused.
    retry_after_conversion_error(lambda: _drain_and_delete(broker, row, store, conditional=queue.type != "quorum"))


def _drain_and_delete(broker: Broker, row: QueueHold, store: Store, *, conditional: bool) -> None:
    name = row.safety_queue.encode()
    with connect(get_amqp_address(broker, row.vhost), "Warren: safety queue") as connection:
        while True:
            channel = connection.get_request_channel()
            row.stranded, consumers = channel.fetch_queue_counts(name)
            if consumers:
                raise _build_queue_in_use_error(row)
            if row.stranded:
                _drain(broker, connection, row, store)
                continue
            try:
                channel.delete_queue(name, only_empty=conditional, only_unused=conditional)
            except ChannelClosedError as error:
                if error.status != _PRECONDITION_FAILED:
                    raise
                continue  # a message or consumer arrived in the meantime
            return


def _drain(broker: Broker, connection: Connection, row: QueueHold, store: Store) -> None:
    """Store the messages in the form that a read of their own queue gives them."""
    queue = row.safety_queue
    count = min(row.stranded, isolation.MAX_MESSAGES)

    def read_and_requeue(protocols: ReadProtocols) -> Iterator[list[Delivery]]:
        found = DeliveryBuffer()
        try:
            with connect(connection.address, connection.name) as other:
                reader = Reader(other, queue.encode(), count, protocols=protocols)
                for consumer, messages in _iter_batches(reader):
                    reader.keep_unacked(consumer, [message.tag for message in messages])
                    for message in messages:
                        found.append(message)
        finally:
            wait_for_requeue(connection, queue, row.stranded)
        return iter(found.pop_batch, [])

    choice = ProtocolChoice(broker, row.vhost, row.queue)
    survey = Survey(
        read_and_requeue, lambda: isolation.isolate_messages(connection, queue, row.stranded, count, is_quorum=False)
    )
    protocols = choice.choose(connection, survey)
    with choice.watch():
        reader = Reader(connection, queue.encode(), count, protocols=protocols)
        for consumer, messages in _iter_batches(reader):
            store(messages)
            reader.acknowledge(consumer, [message.tag for message in messages])


def _iter_batches(reader: Reader) -> Iterator[tuple[ConsumerChannel, list[Delivery]]]:
    heard_at = clock.monotonic()
    while not reader.exhausted:
        if came := reader.read():
            yield came
            heard_at = clock.monotonic()
        elif clock.monotonic() - heard_at > _SILENCE_S:
            raise build_reply_timeout_error(reader.connection.where, _SILENCE_S)
        else:
            reader.connection.process_events(0.05)
    reader.requeue_held_messages()


def _build_queue_in_use_error(row: QueueHold) -> ResponseError:
    return ResponseError(
        ErrorKind.REFUSED_REQUEST,
        f"Another client is consuming from the queue {row.safety_queue}.",
        "Stop that client, so that Warren can archive the queue's messages and delete the queue.",
    )
