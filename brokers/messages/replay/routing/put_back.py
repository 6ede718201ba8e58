"""Makes the replay loop return messages to the queue that they were taken from."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from brokers.messages.errors import ReplayError
from brokers.messages.groups import compute_group
from brokers.messages.identity import compute_digest, hash_message
from brokers.messages.publishing.property_checks import check_message
from brokers.messages.publishing.publisher import fetch_publish_rules
from brokers.messages.queues.free_space import QueueFullError, fetch_queue_capacity
from brokers.messages.reading.queue_lock import QueueLock
from brokers.messages.replay.preparing.outgoing import Outgoing
from brokers.messages.replay.spec import Spec
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import edit_properties, get_text_property
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import FAILED_IN, build_origin_headers
from brokers.rabbitmq.libraries import records_origin
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

# The CC and BCC queues already received their copies.
_COPIES: Final = frozenset({b"CC", b"BCC"})


class PutBackPreparer:
    """Changes only what RabbitMQ requires. Unlike a replay, it keeps a library's failure headers and retry counters."""

    deletes = False

    def __init__(self, broker: Broker, spec: Spec, frame_max: int) -> None:
        self._queue = spec.queue.encode()
        self._rules = fetch_publish_rules(broker, get_amqp_address(broker, spec.vhost).username)
        self._frame_max = frame_max

    def prepare(self, message: Delivery, number: str, key: str = "") -> Outgoing:
        del number, key
        outgoing = Outgoing(b"", self._queue, message.properties, key=b"", replays=0, delivery_count=None)
        try:
            properties = self._record_origin(message)
            outgoing.message_id = get_text_property(properties, "message_id") or b""
        except CodecError as error:
            outgoing.held = f"The headers can't be read: {error}"
            return outgoing
        checked = check_message(RawMessage(b"", self._queue, properties, message.body), self._rules, self._frame_max)
        outgoing.properties = checked.properties
        outgoing.held = checked.refusal
        digest = compute_digest(b"", self._queue, checked.properties, message.body)
        outgoing.is_unchanged = digest == hash_message(message)
        return outgoing

    def has_sent(self, message: Delivery) -> bool:
        del message
        return False

    def _record_origin(self, message: Delivery) -> bytes:
        """Publishing directly to the queue changes the exchange and routing key, so add them as headers."""
        address = (message.exchange, message.routing_key)
        is_moved = address != (b"", self._queue) and not records_origin(message.properties)
        added = dict(build_origin_headers(*address) if is_moved else {})
        group = compute_group(message.properties, message.body)
        if group.reason:
            added[FAILED_IN] = Field("S", f"{group.reason}:{group.source_queue}".encode())
        return edit_properties(message.properties, drop_headers=_COPIES, set_headers=added)


class QueueSpace:
    """A `SpaceLimit` that keeps a queue from dropping its oldest messages. The lock keeps readers from hiding any."""

    def __init__(self, hold: QueueLock, spec: Spec) -> None:
        self._hold = hold
        self._capacity = fetch_queue_capacity(hold.broker, spec.vhost, spec.queue)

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
