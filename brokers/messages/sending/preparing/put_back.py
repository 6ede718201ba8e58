"""Makes the replay loop return messages to the queue that they were taken from."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final

from brokers.messages.content.source.claims import Claims, read_claims
from brokers.messages.content.source.failure_site import find_failure_site
from brokers.messages.content.source.finder import Source, SourceFinder
from brokers.messages.errors import ReplayError
from brokers.messages.identity import hash_message
from brokers.messages.ledger.spec import PutBackSpec, Spec
from brokers.messages.reading.queue_lock import QueueLock
from brokers.messages.reading.queues.free_space import QueueFullError, fetch_queue_capacity
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.preparation import build_destination_chooser
from brokers.messages.sending.publishing.property_checks import check_message
from brokers.messages.sending.publishing.publisher import fetch_publish_rules
from brokers.messages.sending.routing.destination import Destination
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import edit_properties, get_text_property
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import FAILED_IN, build_origin_headers
from brokers.rabbitmq.libraries import read_message, records_origin
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

# The CC and BCC queues already received their copies.
_COPIES: Final = frozenset({b"CC", b"BCC"})


class PutBackPreparer:
    """Changes only what RabbitMQ requires. Unlike a replay, it keeps a library's failure headers and retry counters."""

    deletes = False

    def __init__(
        self, broker: Broker, spec: PutBackSpec, sources: SourceFinder, exchanges: TargetExchanges, frame_max: int
    ) -> None:
        self._queue = spec.queue
        self._sources = sources
        self._rules = fetch_publish_rules(broker, get_amqp_address(broker, spec.vhost).username)
        self._keeps_deaths = parse_major_minor_version(self._rules.version) >= (4, 0)
        self._frame_max = frame_max
        chooser = build_destination_chooser(spec, broker, sources, exchanges)
        self._choose_destination = lru_cache(maxsize=1024)(chooser.choose)

    def prepare(self, message: Delivery, number: str, key: str = "") -> Outgoing:
        """Raises BrokerError if a permission check fails."""
        del number, key
        outgoing = Outgoing(b"", self._queue.encode(), message.properties, key=b"", replays=0, delivery_count=None)
        try:
            outgoing.source = self._find_source(message)
            destination = self._choose_destination(outgoing.source, (message.exchange, message.routing_key))
            properties = self._record_changes(message, outgoing.source, destination)
            outgoing.message_id = get_text_property(properties, "message_id") or b""
        except CodecError as error:
            outgoing.held = f"The headers can't be read: {error}"
            return outgoing
        restored = RawMessage(destination.exchange, destination.routing_key, properties, message.body)
        checked = check_message(restored, self._rules, self._frame_max, keeps_deaths=self._keeps_deaths)
        restored = replace(restored, properties=checked.properties)
        outgoing.destination = destination
        outgoing.exchange = restored.exchange
        outgoing.routing_key = restored.routing_key
        outgoing.properties = restored.properties
        outgoing.held = destination.held or checked.refusal
        outgoing.is_unchanged = hash_message(restored) == hash_message(message)
        return outgoing

    def has_sent(self, message: Delivery) -> bool:
        del message
        return False

    def _find_source(self, message: Delivery) -> Source:
        """A work queue's message returns to its consumer. A dead letter only returns to where it was stored."""
        arrival = message.exchange, message.routing_key
        if self._sources.is_dead_letter_queue:
            return Source(None, "", arrival)
        source = self._sources.check_claims(_read_claims(message))
        return Source(None, "", arrival) if source.has_failed else Source(None, self._queue, source.received)

    def _record_changes(self, message: Delivery, source: Source, destination: Destination) -> bytes:
        """Add a header for each value that publishing changes or removes."""
        added: dict[bytes, Field] = {}
        received = source.received or destination.address
        is_rerouted = received != (destination.exchange, destination.routing_key)
        # A consumer's next rejection replaces the route in x-death.
        if is_rerouted and (source.queue or not records_origin(message.properties)):
            added |= build_origin_headers(*received)
        if not self._keeps_deaths:
            site = find_failure_site(_read_claims(message), (self._sources,))
            if site.reason:
                added[FAILED_IN] = Field("S", f"{site.reason}:{site.queue}".encode())
        if not added and b"CC" not in message.properties:
            return message.properties
        return edit_properties(message.properties, drop_headers=_COPIES, set_headers=added)


def _read_claims(message: Delivery) -> Claims:
    return read_claims(read_message(message.properties, message.body, None, message.exchange, message.routing_key))


class QueueSpace:
    """A `SpaceLimit` that keeps a queue from dropping its oldest messages. The lock keeps readers from hiding any.

    If the job `is_paced`, this only renews the lock.
    """

    def __init__(self, hold: QueueLock, spec: Spec, *, is_paced: bool) -> None:
        self._hold = hold
        self._capacity = None if is_paced else fetch_queue_capacity(hold.broker, spec.vhost, spec.queue)

    def require_space(self, messages: Iterable[Delivery]) -> None:
        """Raise ReplayError if the messages don't fit. They are read only if the queue has a limit."""
        if self._capacity is None:
            return
        try:
            self._capacity.require_space_for_messages(messages)
        except QueueFullError as error:
            raise ReplayError(error.detail) from error

    def count_messages_that_fit(self, coming: Sequence[Delivery], in_flight: Sequence[Delivery]) -> int:
        self._hold.renew_if_due()
        if self._capacity is not None and in_flight:
            return 0  # the queue's length may not include them yet
        # Publishers may have filled the queue since the last check.
        self.require_space(coming)
        return len(coming)
