"""Finds the protocol of the consumers that a queue's messages have failed in, from what the polls have stored."""

from functools import cache, cached_property

from brokers.messages.content.reading import ContentReader, load_queue_reader
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.registry.details import QueueDetail
from brokers.registry.stored_details import load_queue_details


class Handlers:
    """None stands for consumers that are unknown or use both protocols, unless a user has `chosen` one for them."""

    def __init__(self, broker_id: int, vhost: str, queue: str, chosen: Protocol | None) -> None:
        self._place = broker_id, vhost
        self._queue = queue
        self._chosen = chosen
        self._get_protocol = cache(self._load_protocol)

    def find_common_protocol(self) -> Protocol | None:
        """Return the protocol for all the queue's messages, if there is one."""
        own = next(iter(load_queue_details(*self._place, [self._queue])), QueueDetail())
        sources = own.all_source_queues
        details = load_queue_details(*self._place, {*sources.names, derive_work_queue_name(self._queue)})
        if not details and own.is_dead_letter_queue:
            # Any application may send its failures here.
            return self._chosen
        protocols = {self._read_protocol(detail) for detail in details}
        if not own.is_dead_letter_queue:
            protocols.add(self._read_protocol(own))
        if sources.count > len(sources.names):
            protocols.add(None)
        return protocols.pop() if len(protocols) == 1 else None

    def find_protocol(self, message: Delivery) -> Protocol | None:
        return self._get_protocol(self.find_source(message))

    def find_source(self, message: Delivery) -> str:
        return self._reader.read(message).unmasked_source_queue

    @cached_property
    def _reader(self) -> ContentReader:
        return load_queue_reader(*self._place, self._queue)

    def _load_protocol(self, source: str) -> Protocol | None:
        details = load_queue_details(*self._place, [source or self._queue])
        # A dead-letter queue's own consumers are not the ones that a replay sends to.
        if not details or (not source and details[0].is_dead_letter_queue):
            return self._chosen
        return self._read_protocol(details[0])

    def _read_protocol(self, detail: QueueDetail) -> Protocol | None:
        protocols = detail.consumer_protocols
        return Protocol(protocols[0]) if len(protocols) == 1 else self._chosen
