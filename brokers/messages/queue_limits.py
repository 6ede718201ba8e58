"""Whether letters fit into a queue. A full one drops letters to make room, and the broker confirms the new ones."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from django.db.models import QuerySet, Sum
from django.db.models.functions import Length

from brokers.messages import facts, look
from brokers.messages.errors import MessagesError
from brokers.messages.facts import QueueInfo
from brokers.messages.models import InboxLetter
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.policy import in_effect
from brokers.rabbitmq.structs import Queue
from brokers.registry.models import Broker

# The limits of a queue, and what they count.
_COUNTED = {"max-length": "messages", "max-length-bytes": "bytes"}
# The overflow modes that reject new messages, by queue type. A quorum queue treats any other as drop-head.
_REJECTING = {"classic": ("reject-publish", "reject-publish-dlx"), "quorum": ("reject-publish",)}


class QueueFullError(MessagesError):
    """Letters don't fit into their queue. `sentence` names the limit."""


def limits_of(queue: Queue) -> dict[str, int]:
    """Return the limits by name (`max-length`) over which a queue drops letters; none where it refuses new ones."""
    if reject_limits(queue) and not dead_letters_rejected(queue):
        return {}
    return _limits(queue)


def reject_limits(queue: Queue) -> dict[str, int]:
    """Return the limits by name at which a queue rejects new messages; none if it drops old ones instead."""
    if _setting(queue, "overflow") not in _REJECTING.get(queue.type or "classic", ()):
        return {}
    return _limits(queue)


def dead_letters_rejected(queue: Queue) -> bool:
    """Return whether a queue dead-letters the messages that it rejects when it is full."""
    has_exchange = _setting(queue, "dead-letter-exchange") is not None
    return has_exchange and bool(reject_limits(queue)) and _setting(queue, "overflow") == "reject-publish-dlx"


def _limits(queue: Queue) -> dict[str, int]:
    return {name: most for name in _COUNTED if isinstance(most := _setting(queue, name), int)}


def _setting(queue: Queue, name: str) -> object:
    return in_effect(name, queue.declared, queue.effective or {}, queue.type)


def refusal(queue: str, limits: Mapping[str, int], current: Mapping[str, int], more: Mapping[str, int]) -> str:
    """Say why more letters don't fit beside those that are there; empty where they do.

    All are counted by the names of the limits. A count of `current` that is missing is unknown.
    """
    for name, most in limits.items():
        if name in current and current[name] + more[name] <= most:
            continue
        has = f" and has {current[name]:,} now" if name in current else ""
        return (
            f"{queue} holds at most {most:,} {_COUNTED[name]} ({name}){has}. RabbitMQ would drop or dead-letter "
            f"messages to make room for {more[name]:,} more. Raise the limit first, or select fewer messages."
        )
    return ""


@dataclass(frozen=True, slots=True)
class QueueRoom:
    """What a queue can take by its limits, as they were when the broker was asked."""

    broker: Broker
    vhost: str
    queue: str
    info: QueueInfo
    limits: Mapping[str, int]

    def check(self, letters: QuerySet[InboxLetter]) -> None:
        """Raise QueueFullError where the broker would drop letters to take these. Raises BrokerError."""
        count = letters.count()
        if not count:
            return
        size = self._size(letters) if "max-length-bytes" in self.limits else 0
        more = {"max-length": count, "max-length-bytes": size}
        sentence = refusal(self.queue, self.limits, self._there(size / count), more)
        if sentence:
            raise QueueFullError(sentence)

    def _size(self, letters: QuerySet[InboxLetter]) -> int:
        """Return the bytes that the queue will count of letters."""
        sizes = letters.aggregate(bodies=Sum("size"), properties=Sum(Length("properties")))
        facts = self.info.facts
        # Quorum queues count more than bodies since 4.3.
        counts_properties = facts.queue_type == "quorum" and not () < release_of(facts.version) < (4, 3)
        return int(sizes["bodies"] + (sizes["properties"] if counts_properties else 0))

    def _there(self, mean_size: float) -> dict[str, int]:
        """Count what the queue has now; empty where that is unknown. Bytes are an estimate."""
        record = self.info.record
        with connect(facts.address_of(self.broker, self.vhost, self.info), "Warren: archive") as connection:
            ready, consumers = look.count(connection, self.queue)
        if ready is None:
            ready, consumers = record.messages_ready, record.consumers or 0
        if ready is None:
            return {}
        # What consumers hold may come back.
        count = ready + (record.messages_unacknowledged or 0 if consumers else 0)
        if record.messages and record.message_bytes is not None:
            mean_size = record.message_bytes / record.messages
        return {"max-length": count, "max-length-bytes": round(count * mean_size)}


def room_in(broker: Broker, vhost: str, queue: str) -> QueueRoom | None:
    """Ask the broker what a queue can take; None where it never drops letters, or is gone. Raises BrokerError."""
    try:
        info = facts.read_queue(broker, vhost, queue, 0)
    except NotFoundError:
        return None
    limits = limits_of(info.record)
    return QueueRoom(broker, vhost, queue, info, limits) if limits else None
