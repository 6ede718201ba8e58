"""Structs for the settings and state of queues, exchanges, vhosts and nodes.

They are stored as JSON in BrokerObject.detail and contain no metrics.
"""

from typing import Any

import msgspec

from brokers.core.object_cache import cache_per_object
from brokers.rabbitmq.dead_letters.problems import DeadLetterProblem
from brokers.rabbitmq.dead_letters.queues import SourceQueues
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.libraries.work_patterns import LibraryPattern
from brokers.rabbitmq.management.structs import Policy

# The states that a broker reports for a queue that is not running.
DOWN = frozenset({"down", "crashed", "stopped", "terminated", "noproc", "timeout"})


class QueueDetail(msgspec.Struct, frozen=True, omit_defaults=True):
    """A queue's definition as last reported by the broker. A field is None if its value is unknown."""

    type: str | None = None
    durable: bool | None = None
    auto_delete: bool | None = None
    exclusive: bool | None = None
    arguments: dict[str, Any] = {}
    policy: str | None = None
    operator_policy: str | None = None
    effective_policy: dict[str, Any] = {}
    # The policy that sets `expires` selects queues by name. A catch-all policy reveals nothing about one queue.
    has_targeted_expiry: bool = False
    # The state as reported by the broker: running, idle, flow, down, minority, stopped, …
    state: str | None = None
    # The node that hosts the queue's leader, or the classic queue itself.
    node: str | None = None
    members: tuple[str, ...] = ()
    online: tuple[str, ...] = ()
    # The queues in this vhost that dead-letter to this queue: the first few by name, and the total count.
    dead_letters_of: tuple[str, ...] = ()
    dead_letter_sources: int = 0
    # The first few queues that directly receive this queue's dead letters.
    dead_letters_to: tuple[str, ...] = ()
    # It may be a dead-letter queue or a delay queue, but the exchanges or bindings have never been readable.
    role_unknown: bool = False
    # The dead-letter reasons that the source queues' definitions allow.
    dead_letter_reasons: tuple[Reason, ...] = ()
    # Problems with this queue's own dead-letter route, or with its role as a dead-letter queue.
    dead_letter_faults: tuple[DeadLetterProblem, ...] = msgspec.field(default=(), name="letter_faults")
    named_like_dlq: bool = False
    # The name is only a guess: it has no queue to be named after, such as `orders` for `orders_error`, or is ambiguous.
    lacks_namesake: bool = False
    # Its bindings also bring ordinary messages, so receiving dead letters doesn't make it a dead-letter queue.
    fed_by_publishers: bool = False
    # A user's decision on whether it is a dead-letter queue.
    dead_letter_override: bool | None = None
    # Replaces the three `dead_letter…` source fields if the queue receives dead letters but is not a dead-letter queue.
    ignored_sources: SourceQueues | None = None
    # Workers hold its messages unacked until they are due (Dramatiq).
    delays_in_worker: bool = False
    # Whether this is a delay queue, whose messages move on when their TTL expires. It should have no consumers.
    waits: bool = False
    # The consumers' combined prefetch limit, and the number of consumers that it covers. None if unknown or if any
    # consumer has no limit.
    prefetch: int | None = None
    prefetch_consumers: int | None = None
    # True if all consumers use AMQP 0-9-1, so that RabbitMQ counts their deliveries per queue. None if this is unknown
    # or there are no consumers.
    consumers_counted: bool | None = None
    # The client names or tags of consumers that have reached their prefetch limit and are not acking.
    stuck_consumers: tuple[str, ...] = ()
    # The connection names (or else user@address) of its subscribers. They are kept after the last subscriber leaves.
    last_clients: tuple[str, ...] = ()
    # The subscribers' AMQP versions. These too are kept after the last subscriber leaves.
    consumer_protocols: tuple[str, ...] = ()
    # The channels that may be stuck, as (key, ack counter, since when in Unix milliseconds).
    silent_channels: tuple[tuple[int, int, int], ...] = ()
    library_pattern: LibraryPattern | None = None
    # Celery: the most spare prefetch seen on each channel, by key, and whether every worker sits on due tasks.
    spare_prefetch: tuple[tuple[int, int], ...] = ()
    workers_blocked: bool = False
    # Celery without global QoS: scheduled tasks fill every worker's prefetch limit, so further tasks stay ready.
    workers_full: bool = False
    # The super stream that this stream is a partition of.
    super_stream: str = ""
    # If it has several clients, the one that holds most of its unacked messages.
    main_holder: str = ""
    # The exchanges of an auto-delete queue that isn't exclusive. The timeline doesn't keep its bindings.
    bound_to: tuple[str, ...] | None = None

    @property
    def is_dead_letter_queue(self) -> bool:
        """Whether other queues dead-letter to this queue or its name suggests so, unless a user has overridden that."""
        if self.dead_letter_override is not None:
            return self.dead_letter_override
        return bool(self.dead_letters_of) or self.named_like_dlq

    @property
    def is_confirmed_dead_letter_queue(self) -> bool:
        """Whether more than its own name shows that this is a dead-letter queue. Only then may a rule skip it."""
        is_guess = self.lacks_namesake and not self.dead_letters_of and self.dead_letter_override is None
        return self.is_dead_letter_queue and not is_guess

    @property
    def has_single_active_consumer(self) -> bool:
        return self.arguments.get("x-single-active-consumer") is True

    @property
    def all_source_queues(self) -> SourceQueues:
        """All queues that dead-letter to this queue, whether or not Warren treats it as a dead-letter queue."""
        return self.ignored_sources or SourceQueues(
            self.dead_letters_of, self.dead_letter_sources, self.dead_letter_reasons
        )

    def with_dead_letter_override(self, override: bool | None) -> QueueDetail:
        """Return a copy marked as a dead-letter queue (True) or an ordinary one (False). None restores detection."""
        sources = self.all_source_queues
        is_ignored = sources.count > 0 and (self.fed_by_publishers if override is None else not override)
        shown = SourceQueues((), 0) if is_ignored else sources
        return msgspec.structs.replace(
            self,
            dead_letter_override=override,
            ignored_sources=sources if is_ignored else None,
            dead_letters_of=shown.names,
            dead_letter_sources=shown.count,
            dead_letter_reasons=shown.reasons,
        )


class ExchangeDetail(msgspec.Struct, frozen=True, omit_defaults=True):
    type: str | None = None
    durable: bool | None = None
    auto_delete: bool | None = None
    internal: bool | None = None
    arguments: dict[str, Any] = {}
    policy: str | None = None
    # The number of messages that a delayed-message exchange holds on the node that responded.
    messages_delayed: int | None = None


class VhostDetail(msgspec.Struct, frozen=True, omit_defaults=True):
    """A vhost's settings. `readable` is False if the monitoring user has no permissions in the vhost."""

    description: str = ""
    default_queue_type: str | None = None
    readable: bool | None = None
    # On the node that answered. Each node has its own setting.
    is_traced: bool = False
    # The vhost's policies, used to show the source of each queue setting. None if unknown.
    policies: tuple[Policy, ...] | None = None
    operator_policies: tuple[Policy, ...] | None = None


class NodeDetail(msgspec.Struct, frozen=True, omit_defaults=True):
    """A cluster node's versions, plugins and network partitions."""

    type: str | None = None
    rabbitmq_version: str | None = None
    erlang_version: str | None = None
    plugins: tuple[str, ...] = ()
    partitions: tuple[str, ...] = ()
    # When Warren first saw the node in maintenance mode, in Unix milliseconds. A stopped node keeps that mode.
    drained_ms: int | None = None


def decode_queue_detail(raw: bytes) -> QueueDetail:
    """Decode a queue's stored definition. If it is missing or unreadable, all its fields are unknown."""
    try:
        return msgspec.json.decode(raw or b"{}", type=QueueDetail)
    except msgspec.MsgspecError:
        return QueueDetail()


# For checks that run for every queue in every poll.
get_queue_detail = cache_per_object(decode_queue_detail)
