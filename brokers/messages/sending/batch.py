"""Defines a replay's message batches, and the interface for reading from a queue or the archive."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import msgspec

from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.routes import Route
from brokers.messages.store.notes import Doubt
from brokers.rabbitmq.amqp.channel import Delivery

# Notes for messages that end up in the archive.
NOT_CHOSEN = "This message was not selected for the replay."
NOT_SENT = "A replay ended before this message was sent."
# Messages with these outcomes are removed from the source.
GONE = frozenset({MessageOutcome.SENT, MessageOutcome.DELETED, MessageOutcome.SENT_BEFORE})


class SourceMessage(msgspec.Struct, frozen=True, gc=False):
    """A message that a replay has read from a queue or from the archive.

    `consumer` is set for a message from a queue, `archive_id` for one from the archive, and `slot` (a segment ID and a
    position) for an undo copy. If the message may already have been sent, `doubt` is the reason.
    """

    raw: Delivery
    digest: bytes
    consumer: ConsumerChannel | None = None
    archive_id: int = 0
    slot: tuple[int, int] = (0, 0)
    doubt: Doubt = Doubt.NONE
    ttl_ms: int | None = None


class ReplayMessage(msgspec.Struct, gc=False):
    """A message that is being replayed, with its log entry, its outgoing version and its outcome."""

    source: SourceMessage
    entry: Entry
    outgoing: Outgoing
    outcome: MessageOutcome
    # The body to publish, and whether it is so large that the message must be sent alone.
    body: bytes
    is_large: bool
    # Set when the message is cleared for publishing.
    route: Route | None = None


@dataclass(slots=True, eq=False)
class Batch:
    """Messages that a replay logs and publishes together."""

    number: int
    messages: list[ReplayMessage]
    published: bool = False
    # The delivery tag of the last message sent, or 0 if there was none.
    last_tag: int = 0
    # The segments with the undo copies of its deleted messages.
    undo_segments: Sequence[int] = ()

    def list_originals(self, outcome: MessageOutcome) -> list[Delivery]:
        return [message.source.raw for message in self.messages if message.outcome is outcome]

    @property
    def outcomes(self) -> bytes:
        """The outcomes, encoded as one byte per message."""
        return bytes([message.outcome for message in self.messages])


class Preparer(Protocol):
    """Builds the outgoing messages. See `MessagePreparer`."""

    deletes: bool

    def prepare(self, message: Delivery, number: str, key: str = "") -> Outgoing: ...

    def has_sent(self, message: Delivery) -> bool: ...


class SpaceLimit(Protocol):
    """Space that a job needs for each message, in addition to what its target accepts."""

    def count_messages_that_fit(self, coming: Sequence[Delivery], in_flight: Sequence[Delivery]) -> int:
        """Return how many of `coming` may be sent now. Raises ReplayError if waiting won't help."""


class MessageSource(Protocol):
    """The source of a replay's messages: a queue or the archive."""

    @property
    def exhausted(self) -> bool:
        """Whether the source has no more messages."""

    @property
    def has_deferred_acks(self) -> bool:
        """Whether some acks are being delayed until more messages have been read."""

    @property
    def one_at_a_time(self) -> bool:
        """Whether each message must be settled before the next is read."""

    def renew_lock(self) -> None:
        """Renew the lock that keeps other readers away from these messages. Raises QueueBusyError."""

    def read(self) -> Sequence[SourceMessage]:
        """Return the messages that have arrived since the last call. Raises BrokerError."""

    def claim_messages(self, messages: list[ReplayMessage]) -> list[ReplayMessage]:
        """Return the messages that could be reserved for this replay. This runs in the transaction that logs them."""

    def record_outcomes(self, batch: Batch) -> None:
        """Update the source with a batch's outcomes. This runs in the transaction that saves them to the log."""

    def remove_messages(self, messages: Sequence[SourceMessage]) -> None:
        """Remove messages from their queue or the archive, after their outcomes have been committed."""

    def keep_messages(self, messages: Sequence[SourceMessage], why: str) -> None:
        """Leave messages in their source. One that can't be requeued safely is archived, with `why` as its note."""

    def get_stable_digest(self, message: SourceMessage) -> bytes:
        """Return a hash that dead-lettering doesn't change, or empty bytes if the message can't be dead-lettered."""

    def read_one_more(self) -> None:
        """Make up for a message that was read, but is not one of those that the replay counted."""

    def stop(self) -> None:
        """Stop reading messages."""

    def finish(self) -> None:
        """Requeue the remaining messages in order. Raises BrokerError."""
