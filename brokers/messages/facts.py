"""What a look plan needs to know of a queue: from its broker, and from what Warren knows of the queues before it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import msgspec

from brokers.messages.look_plan import STOPPED_STATES, FeedingQueue, QueueFacts, delivery_limit
from brokers.messages.vhost_policies import VhostPolicies, is_guard
from brokers.rabbitmq.amqp.address import Address, locate
from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.errors import ForbiddenError, NoPermissionRowError, NotFoundError, UnauthorisedError
from brokers.rabbitmq.management import UNNAMEABLE, Management
from brokers.rabbitmq.policy import in_effect
from brokers.rabbitmq.refusals import missing
from brokers.rabbitmq.structs import Overview, Policy, Queue
from brokers.registry.connections import acting_client, http_clients
from brokers.registry.details import NodeDetail, QueueDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind

_WRITERS = frozenset({"policymaker", "administrator"})


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """`facts` for the plan, and what carrying it out takes.

    That is the node that leads the queue, the policy that applies to it, the mean size of its messages in bytes, and
    the management API's `overview` and its `record` of the queue. None: unknown.
    """

    facts: QueueFacts
    node: str | None = None
    policy: Policy | None = None
    mean_size: int | None = None
    overview: Overview = field(default_factory=Overview)
    record: Queue = field(default_factory=Queue)


def read_queue(broker: Broker, vhost: str, queue: str, max_count: int) -> QueueInfo:
    """Ask the broker for a queue: four calls. Raises BrokerError, NotFoundError where there is no such queue.

    Whoever decides by it holds the queue first (`queue_lock.lock`): others may change it until then. Whether policies
    may be written is not asked here: see `may_write_policies`.
    """
    acting = acting_client(broker)
    management = Management(acting.endpoint, client=http_clients(broker).patient)
    overview = management.overview()
    try:
        reported = _queue(management, vhost, queue)
    except (ForbiddenError, NoPermissionRowError, UnauthorisedError):
        management = Management(acting.endpoint, client=acting)
        reported = _queue(management, vhost, queue)
    policies = VhostPolicies.read(management, vhost, _version(overview))
    record = policies.applied(reported)
    version = _cluster_version(broker, _version(overview))
    arguments, policy = record.declared, record.effective or {}
    kind = record.type or str(arguments.get("x-queue-type", "classic"))
    retry = policy.get("delayed-retry-type", arguments.get("x-delayed-retry-type", ""))
    facts = QueueFacts(
        version=version,
        queue_type=kind,
        wanted=max_count,
        ready=record.messages_ready,
        delivery_limit=_lowest(_limit(kind, version, arguments, policy), _reported_limit(reported, kind, version)),
        limit_fixed="x-delivery-limit" in arguments or bool(record.operator_policy or reported.operator_policy),
        sources=_sources(broker, vhost, queue, version, policies) if kind == "quorum" else (),
        consumers=record.consumers or 0,
        exclusive_queue=record.exclusive is True,
        exclusive_consumer=any(consumer.exclusive for consumer in record.consumer_details or ()),
        single_active_consumer=arguments.get("x-single-active-consumer") is True,
        state=record.state or "",
        expires_ms=_integer(in_effect("message-ttl", arguments, policy, kind)),
        delayed_retry=retry if isinstance(retry, str) else "",
        dead_letter_argument="x-dead-letter-exchange" in arguments,
    )
    size = (
        record.message_bytes_ready // record.messages_ready
        if record.message_bytes_ready and record.messages_ready
        else None
    )
    return QueueInfo(facts, record.leader or record.node, policies.of(reported), size, overview, record)


def address_of(broker: Broker, vhost: str, info: QueueInfo) -> Address:
    """Return where to read the queue by AMQP, without another call. Raises BrokerError."""
    return locate(http_clients(broker).endpoint, lambda: info.overview, vhost, info.node)


def acting_management(broker: Broker) -> Management:
    """Return the management API as the acting user. Raises BrokerError."""
    client = acting_client(broker)
    return Management(client.endpoint, client=client)


def version_of(broker: Broker) -> str:
    """Ask the broker for its version, "" where it doesn't tell. Raises BrokerError."""
    return _version(acting_management(broker).overview())


def tags_of(broker: Broker) -> frozenset[str]:
    """Ask the broker for the tags of the acting user. Raises BrokerError."""
    management = acting_management(broker)
    try:
        return management.whoami().tag_set
    except (ForbiddenError, UnauthorisedError):
        return frozenset()  # a user without any tag can't even ask who it is


def may_write_policies(broker: Broker) -> bool:
    """Ask whether the acting user may set policies. Raises BrokerError."""
    return bool(tags_of(broker) & _WRITERS)


def stopped_queues(management: Management, vhost: str) -> dict[str, Queue]:
    """Return a vhost's queues that are down or starting, by name. Raises BrokerError.

    Only the list reports a classic queue whose node is down. The queue's own URL returns 404 on 3.10, and the state
    `running` without statistics on 4.0.
    """
    return {queue.name: queue for queue in management.queue_definitions(vhost) if queue.state in STOPPED_STATES}


def _queue(management: Management, vhost: str, name: str) -> Queue:
    if name not in UNNAMEABLE and vhost not in UNNAMEABLE:
        try:
            queue = management.queue(vhost, name)
        except NotFoundError:
            stopped = stopped_queues(management, vhost)
            if name not in stopped:
                raise
            return stopped[name]
        may_be_down = queue.messages is None and queue.type == "classic"
        return stopped_queues(management, vhost).get(name, queue) if may_be_down else queue
    # No address of the API leads to a queue of such a name.
    for queue in management.queues(vhost):
        if queue.name == name:
            return queue
    raise missing(f"queue {name!r}", vhost, management.endpoint)


def _version(overview: Overview) -> str:
    return overview.lavinmq_version or overview.rabbitmq_version or ""


def _cluster_version(broker: Broker, version: str) -> str:
    """Return the version, empty where the cluster's nodes differ in it: then the worst of all is assumed."""
    rows = BrokerObject.objects.filter(broker=broker, kind=Kind.NODE.value, gone_ms=None).values_list(
        "detail", flat=True
    )
    details = [msgspec.json.decode(bytes(row), type=NodeDetail) for row in rows]
    if len(details) < 2:
        return version
    others = {release_of(node.rabbitmq_version) for node in details if node.rabbitmq_version}
    return version if others <= {release_of(version)} else ""


def _reported_limit(reported: Queue, kind: str, version: str) -> int | None:
    """Return the limit of the policy that the broker reports. It reports a removed guard for some more seconds."""
    policy = {} if is_guard(reported.policy) else reported.effective or {}
    return _limit(kind, version, reported.declared, policy)


def _lowest(*limits: int | None) -> int | None:
    """Return the limit that surely holds. None: no limit."""
    return min((limit for limit in limits if limit is not None), default=None)


def _limit(kind: str, version: str, arguments: dict[str, Any], policy: dict[str, Any]) -> int | None:
    if kind == "quorum":
        return delivery_limit(version, arguments, policy)
    # LavinMQ has delivery limits on every queue, and tells them so.
    return _integer(in_effect("delivery-limit", arguments, policy, kind))


def _sources(
    broker: Broker, vhost: str, queue: str, version: str, policies: VhostPolicies
) -> tuple[FeedingQueue, ...] | None:
    """Return the queues whose letters arrive in this one, None where Warren doesn't know them all."""
    rows = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE.value, vhost=vhost, gone_ms=None)
    known_as = rows.filter(name=queue).values_list("detail", flat=True).first()
    if known_as is None:
        return None
    detail = msgspec.json.decode(bytes(known_as), type=QueueDetail)
    if detail.type is None or detail.dead_letter_sources > len(detail.dead_letters_of):
        return None
    sources = [
        (name, msgspec.json.decode(bytes(row), type=QueueDetail))
        for name, row in rows.filter(name__in=detail.dead_letters_of).values_list("name", "detail")
    ]
    if len(sources) < len(detail.dead_letters_of):
        return None
    feeding = []
    for name, source in sources:
        kind = source.type or "quorum"
        record = Queue(name=name, vhost=vhost, type=kind, policy=source.policy, operator_policy=source.operator_policy)
        policy = policies.applied(record).effective or {}
        feeding.append(FeedingQueue(kind, delivery_limit(version, source.arguments, policy)))
    return tuple(feeding)


def _integer(value: Any) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None
