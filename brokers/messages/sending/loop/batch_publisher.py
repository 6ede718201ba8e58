"""Publishes batches of messages, and tracks which ones the broker confirms or returns."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from operator import itemgetter

from brokers.messages.content.replay_headers import read_publish_id
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.sending.batch import Batch, ReplayMessage
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.rabbitmq.amqp.channel import ReturnedMessage
from brokers.rabbitmq.amqp.properties import Properties, decode_properties
from brokers.rabbitmq.amqp.refusals import RefusalTracker
from brokers.rabbitmq.amqp10.publishing import Publisher
from brokers.rabbitmq.errors import BrokerError

_PRECONDITION_FAILED = 406


class BatchPublisher:
    """Publishes batches of messages in order on one channel.

    `proved` becomes true when the first publisher confirm arrives. The `judge_nack` callback decides the outcome of
    each message that the broker nacks.
    """

    def __init__(self, channel: Publisher, judge_nack: Callable[[ReplayMessage], MessageOutcome]) -> None:
        self._judge_nack = judge_nack
        self.channel = channel
        self.connection = channel.connection
        self.proved = False
        self._refusals = RefusalTracker()
        self._under_way: dict[int, ReplayMessage] = {}

    def __len__(self) -> int:
        return len(self._under_way)

    def publish(self, batch: Batch) -> int:
        """Return how many messages were sent. If this raises BrokerError, none was."""
        going = [message for message in batch.messages if message.outcome is MessageOutcome.INTENT]
        for message in going:
            out, body = message.outgoing, message.body
            batch.last_tag = self.channel.publish(out.exchange, out.routing_key, out.properties, body)
            self._under_way[batch.last_tag] = message
        batch.published = True
        self.channel.process()
        return len(going)

    def is_awaiting_confirms(self, batch: Batch) -> bool:
        """Return whether this batch or an earlier one still has unconfirmed messages."""
        return next(iter(self._under_way), batch.last_tag + 1) <= batch.last_tag

    def process_confirms(self) -> None:
        """Update the outcomes from the confirms and returns so far. Raises BrokerError if the channel has closed."""
        channel = self.channel
        channel.process()
        while channel.returned:
            self._handle_return(channel.returned.popleft())
        while channel.confirms:
            confirm = channel.confirms.popleft()
            for tag in confirm.get_settled_tags(self._under_way):
                self._handle_confirm(tag, ok=confirm.ok)
        if channel.error is not None:
            raise channel.error

    def stop_waiting_for_confirms(self) -> None:
        """Mark the unconfirmed messages as possibly sent, or as refused if the channel's error proves a rejection."""
        messages = list(self._under_way.values())
        error, outgoing = self.channel.error, [message.outgoing for message in messages]
        targets = [(one.exchange, one.routing_key) for one in outgoing]
        first_refused = self._refusals.find_first_refused(self.channel.publish_refusal, targets)
        if _was_sole_pending_message_rejected(error, outgoing):
            first_refused = 0
        for index, message in enumerate(messages):
            if message.outcome is MessageOutcome.INTENT:
                message.outcome = MessageOutcome.REFUSED if index >= first_refused else MessageOutcome.DOUBT
        self._under_way.clear()

    def _handle_return(self, returned: ReturnedMessage) -> None:
        publish_id = read_publish_id(returned.properties)
        for message in self._under_way.values():
            if _is_returned_message(message, returned, publish_id):
                message.outcome = MessageOutcome.UNROUTABLE
                return
        # A plugin has changed the headers, so none of the pending confirms proves that a message was routed.
        for message in self._under_way.values():
            if message.outcome is MessageOutcome.INTENT:
                message.outcome = MessageOutcome.DOUBT

    def _handle_confirm(self, tag: int, *, ok: bool) -> None:
        message = self._under_way.pop(tag, None)
        if message is None:
            return
        self.proved = True
        self._refusals.record_confirm((message.outgoing.exchange, message.outgoing.routing_key))
        if message.outcome is MessageOutcome.INTENT:
            message.outcome = MessageOutcome.SENT if ok else self._judge_nack(message)


def _was_sole_pending_message_rejected(error: BrokerError | None, under_way: Sequence[Outgoing]) -> bool:
    return error is not None and error.status == _PRECONDITION_FAILED and len(under_way) == 1


def _is_returned_message(message: ReplayMessage, returned: ReturnedMessage, publish_id: bytes) -> bool:
    if message.outgoing.publish_id:
        return message.outgoing.publish_id == publish_id
    # A message that is put back has no publish ID. Among identical messages, it doesn't matter which one stays.
    if message.outcome is not MessageOutcome.INTENT or message.body != returned.body:
        return False
    return _normalize_properties(message.outgoing.properties) == _normalize_properties(returned.properties)


def _normalize_properties(properties: bytes) -> Properties:
    """RabbitMQ may sort the headers of a message that it returns."""
    decoded = decode_properties(properties)
    return replace(decoded, headers=tuple(sorted(decoded.headers or (), key=itemgetter(0))))
