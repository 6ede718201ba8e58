"""The exchange and routing key with which a replay publishes a message."""

from dataclasses import dataclass
from typing import Final

from brokers.messages.content.source.claims import Address
from brokers.rabbitmq.permissions.model import PermissionRow

CANNOT_KEEP_KEY: Final = "Warren can't keep the routing key."
WOULD_BE_DROPPED: Final = (
    "Warren can't keep the routing key, and without the key RabbitMQ would drop a message that fails again."
)


@dataclass(frozen=True, slots=True)
class Destination:
    """Where to publish a message. If it can't be published, `held` says why."""

    exchange: bytes = b""
    routing_key: bytes = b""
    # The queue that the message is meant for, if known.
    queue: str = ""
    held: str = ""
    uses_replay_exchange: bool = False
    # The key is Warren's, and is bound to the queue on the original exchange.
    uses_private_key: bool = False
    # Without its routing key, RabbitMQ would drop the message if it failed again.
    must_keep_key: bool = False
    # Why the message may miss its source queue, and so needs a safety copy.
    safety_note: str = ""
    # The target queue, if the route depends on whether its consumer retries by publishing.
    asked_queue: str = ""
    # The same, if the message is sent although neither permissions nor an answer show that a retry would work.
    unanswered_queue: str = ""
    # The permissions with which the consumer of a held message could retry it.
    needed_permissions: tuple[PermissionRow, ...] = ()
    # The target queue's consumer has yet to process this failed message, and RabbitMQ would drop its rejection.
    drops_rejection: bool = False

    @property
    def is_own_route(self) -> bool:
        """Whether the route needs an exchange or a binding of Warren's, which may not exist yet."""
        return self.uses_replay_exchange or self.uses_private_key

    @property
    def address(self) -> Address:
        """An address that the vhost's topology can route."""
        if self.is_own_route:
            return b"", self.queue.encode()
        return self.exchange, self.routing_key


def explain_key_obstacle(obstacle: str, *, must_keep_key: bool) -> str:
    if must_keep_key:
        return f"{WOULD_BE_DROPPED} {obstacle}"
    return f"{CANNOT_KEEP_KEY} {obstacle} Or replay without keeping the key."
