"""Describes a topology, its messages and a history of replays."""

from dataclasses import dataclass
from typing import Literal

# The topic exchange that all messages are first published to.
EVENTS = "events"
# A routing key that several services can subscribe to.
SHARED_KEY = "event.shared"
# A queue, and a fanout exchange in front of it, whose consumer processes everything.
SPARE = "spare"
# The service that inherited headers point to. It must never receive a message.
UPSTREAM = "orders"
# The length limit of a full queue.
MAX_LENGTH = 2

QueueType = Literal["classic", "quorum"]
Victim = Literal["broker", "worker"]


@dataclass(frozen=True)
class Service:
    """A work queue and its consumer. `handler` is one of:

    - `reject` rejects a failed message.
    - `dispatch` does too, but discards a message with an unknown routing key.
    - `echo` first retries by publishing to the exchange and key that it received.
    - `ladder` first retries through two queues with a TTL.
    - `republish` publishes a failed message to the dead-letter exchange, with Spring's headers.
    """

    queue: str
    dlq: str
    handler: Literal["reject", "dispatch", "echo", "ladder", "republish"] = "reject"
    queue_type: QueueType = "classic"
    subscribes: bool = False

    @property
    def keys(self) -> list[str]:
        keys = [f"event.{self.queue}"]
        if self.subscribes:
            keys.append(SHARED_KEY)
        return keys


@dataclass(frozen=True)
class Message:
    """A message that is published `copies` times, byte for byte. `inherits` is what it has from an upstream message."""

    key: str
    message_id: str | None
    copies: int = 1
    inherits: Literal["", "death", "replay"] = ""


@dataclass(frozen=True)
class Step:
    """One replay. `deleted` and `full` name work queues that are in that state meanwhile."""

    dlq: str
    target: Literal["origin", "own_queue", "queue", "exchange"]
    keep_routing_key: bool = False
    failure_percent: int = 0
    # The queue that a named target leads to.
    named_queue: str = ""
    deleted: str = ""
    full: str = ""
    from_archive: bool = False


@dataclass(frozen=True)
class Kill:
    """A replay that is interrupted once `percent` of its messages have arrived. At 100, the job ends first."""

    victim: Victim
    step: Step
    percent: int
    # Whether Warren's last publishes are lost, as well as the broker's last confirms.
    loses_publishes: bool = False

    @property
    def is_mid_replay(self) -> bool:
        return self.percent < 100


@dataclass(frozen=True)
class Scenario:
    """Every message fails once. Then come the steps and the kill."""

    name: str
    services: tuple[Service, ...]
    dlqs: dict[str, QueueType]
    messages: tuple[Message, ...]
    steps: tuple[Step, ...]
    # Without a dead-letter routing key, the dead-letter exchange routes only the original keys.
    has_dead_letter_key: bool = True
    kill: Kill | None = None

    def get_service(self, queue: str) -> Service:
        return next(service for service in self.services if service.queue == queue)

    def list_subscribers(self, number: int) -> list[str]:
        """Return the queues that a message's original exchange and routing key lead to."""
        return [service.queue for service in self.services if self.messages[number].key in service.keys]

    def replaces_key(self, service: Service) -> bool:
        """Return whether a service's own retries replace the routing key, by returning through the default exchange."""
        return service.handler == "ladder" and self.has_dead_letter_key


def build_body(number: int) -> bytes:
    """Return a message's body. Its size identifies the message in a ledger, even without an ID."""
    return f"message {number}".encode().ljust(20 + number)
