"""The result of a peek: its messages and its side effects."""

from dataclasses import dataclass, field, replace
from functools import cached_property

from brokers.messages.identity import COUNT_HEADERS, hash_message
from brokers.messages.reading.consuming.memory_budget import REORDERED, MemoryLimit
from brokers.messages.reading.queues.planning import PeekPlan, PeekSideEffects, QueueProperties
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage

_COUNTED_BY_QUEUE = COUNT_HEADERS | {b"x-stream-offset"}


@dataclass(frozen=True)
class PeekedMessage:
    # Counts from 1 at the head of the queue.
    position: int
    raw: RawMessage
    redelivered: bool = False
    # From the broker's delivery count header, which is removed from the message.
    delivery_count: int | None = None
    # Set only for a message from a stream.
    offset: int | None = None
    # The ID of the archived copy, if the message had to be archived instead of requeued.
    archive_id: int | None = None

    @cached_property
    def digest(self) -> str:
        """The hex digest of the message, which is used to select it for a replay."""
        return hash_message(self.raw).hex()


@dataclass(slots=True)
class PeekReport:
    facts: QueueProperties
    plan: PeekPlan
    messages: list[PeekedMessage] = field(default_factory=list)
    count: int = 0
    archived: int = 0
    # Why fewer messages were read than requested, for the user.
    fewer: str = ""
    # Whether the remaining messages can only be read by archiving them.
    must_archive: bool = False
    order_kept: bool = True
    # Set if the broker's memory ended the peek.
    memory_limit: MemoryLimit | None = None
    # The first `Delivery.obstacle`.
    obstacle: str = ""

    @property
    def warning(self) -> str:
        """Why the peek is incomplete or changed the queue's order, or an empty string."""
        return self.fewer or ("" if self.order_kept else REORDERED)

    @property
    def side_effects(self) -> PeekSideEffects:
        """The side effects that the peek had on the messages, such as higher delivery counts."""
        return replace(self.plan.changes, order=self.plan.changes.order and self.order_kept)


def build_peeked_message(
    position: int,
    message: Delivery,
    times: int | None = None,
    archive_id: int | None = None,
    offset: int | None = None,
) -> PeekedMessage:
    properties = message.properties
    if any(name in properties for name in _COUNTED_BY_QUEUE):
        properties = edit_properties(properties, drop_headers=_COUNTED_BY_QUEUE)
    return PeekedMessage(
        position,
        RawMessage(message.exchange, message.routing_key, properties, message.body),
        message.redelivered,
        times,
        offset,
        archive_id,
    )
