"""Checks whether a queue has room for new messages.

Publisher confirms don't reveal that a queue is full, because by default it accepts new messages and drops its oldest
ones.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from brokers.messages.errors import MessagesError
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import fetch_queue_counts
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.structs import Queue
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.models import Broker

# The length limits and their units.
_COUNTED = {"max-length": "messages", "max-length-bytes": "bytes"}
# The overflow modes that reject new messages, by queue type. A quorum queue treats any other as drop-head.
_REJECTING = {"classic": ("reject-publish", "reject-publish-dlx"), "quorum": ("reject-publish",)}


class QueueFullError(MessagesError):
    """The messages would exceed the queue's length limit."""


def get_limits_that_drop_messages(queue: Queue) -> dict[str, int]:
    """Return the length limits at which a queue drops or dead-letters messages, keyed by name."""
    if get_limits_that_reject_messages(queue) and not uses_reject_publish_dlx(queue):
        return {}
    return get_length_limits(queue)


def get_limits_that_reject_messages(queue: Queue) -> dict[str, int]:
    """Return the length limits at which a queue rejects new messages, keyed by name."""
    if _get_effective_setting(queue, "overflow") not in _REJECTING.get(queue.type or "classic", ()):
        return {}
    return get_length_limits(queue)


def uses_reject_publish_dlx(queue: Queue) -> bool:
    """Return whether a queue dead-letters the messages that it rejects when it is full."""
    rejects = (
        bool(get_limits_that_reject_messages(queue))
        and _get_effective_setting(queue, "overflow") == "reject-publish-dlx"
    )
    return rejects and _has_dead_letter_exchange(queue)


def _has_dead_letter_exchange(queue: Queue) -> bool:
    """Return whether an argument or a policy gives a queue a dead-letter exchange."""
    return _get_effective_setting(queue, "dead-letter-exchange") is not None


def get_length_limits(queue: Queue) -> dict[str, int]:
    return {name: most for name in _COUNTED if isinstance(most := _get_effective_setting(queue, name), int)}


def counts_properties(queue_type: str | None, version: str) -> bool:
    """Return whether max-length-bytes counts properties as well as bodies, as quorum queues do since 4.3."""
    return queue_type == "quorum" and not () < parse_major_minor_version(version) < (4, 3)


def _get_effective_setting(queue: Queue, name: str) -> object:
    return get_effective_value(name, queue.declared_arguments, queue.effective_policy or {}, queue.type)


def describe_overflow(
    queue: str, limits: Mapping[str, int], current: Mapping[str, int], more: Mapping[str, int]
) -> str:
    """Return an error message if new messages would overflow a queue, or an empty string if they fit.

    `limits`, `current` (what the queue holds now) and `more` (what would be added) are all keyed by limit name, such as
    "max-length". If a limit is missing from `current`, the messages are assumed not to fit.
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
class QueueCapacity:
    """A queue's length limits, as last fetched from the broker."""

    broker: Broker
    vhost: str
    queue: str
    info: QueueInfo
    limits: Mapping[str, int]

    def require_space_for_messages(self, messages: Iterable[Delivery]) -> None:
        """Raise QueueFullError if these messages would make the queue drop any. Also raises BrokerError."""
        sizes = self._list_sizes(messages)
        count = len(sizes)
        if not count:
            return
        size = sum(sizes)
        more = {"max-length": count, "max-length-bytes": size}
        detail = describe_overflow(self.queue, self.limits, self._fetch_current_usage(size / count), more)
        if detail:
            raise QueueFullError(detail)

    def _list_sizes(self, messages: Iterable[Delivery]) -> list[int]:
        """Return each message's size in bytes, as RabbitMQ measures it for max-length-bytes."""
        with_properties = counts_properties(self.info.facts.queue_type, self.info.facts.version)
        return [len(message.body) + (len(message.properties) if with_properties else 0) for message in messages]

    def _fetch_current_usage(self, mean_size: float) -> dict[str, int]:
        """Return the queue's current message count and estimated bytes, or an empty dict if unknown."""
        record = self.info.record
        with connect(facts.get_queue_amqp_address(self.broker, self.vhost, self.info), "Warren: archive") as connection:
            ready, consumers = fetch_queue_counts(connection, self.queue)
        if ready is None:
            ready, consumers = record.messages_ready, record.consumers or 0
        if ready is None:
            return {}
        # Unacknowledged messages may be requeued.
        count = ready + (record.messages_unacknowledged or 0 if consumers else 0)
        if record.messages and record.message_bytes is not None:
            mean_size = record.message_bytes / record.messages
        return {"max-length": count, "max-length-bytes": round(count * mean_size)}


def fetch_queue_capacity(broker: Broker, vhost: str, queue: str) -> QueueCapacity | None:
    """Return None if the queue is missing, or has no length limit that drops messages. Raises BrokerError."""
    try:
        info = facts.fetch_queue_info(broker, vhost, queue, 0)
    except NotFoundError:
        return None
    limits = get_limits_that_drop_messages(info.record)
    return QueueCapacity(broker, vhost, queue, info, limits) if limits else None
