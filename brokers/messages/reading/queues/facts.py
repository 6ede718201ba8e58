"""Fetches the queue details that are needed to read a queue's messages safely."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from brokers.messages.followed.give_way import suspend_auto_scans
from brokers.messages.reading.queues.planning import (
    STOPPED_STATES,
    DeadLetterSourceQueue,
    QueueProperties,
    can_policy_raise_limit,
    compute_delivery_limit,
)
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.address import Address, find_amqp_address
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue
from brokers.rabbitmq.errors import (
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    NoVhostPermissionsError,
    ResponseError,
    UnauthorizedError,
)
from brokers.rabbitmq.http.response_errors import build_missing_object_error
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import AUTO_SCAN_TAG, Overview, Policy, Queue
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.rabbitmq.policies.vhost import VhostPolicies, is_temporary_policy
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.connections import (
    get_api_as_management_user,
    get_http_clients,
    get_management_user_client,
    get_recent_overview,
)
from brokers.registry.details import NodeDetail, QueueDetail, decode_queue_detail
from brokers.registry.models import Broker, BrokerObject
from brokers.topology.reading import fetch_topology

_WRITERS = frozenset({"policymaker", "administrator"})


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """The details of a queue that are needed to peek at its messages. Unknown values are None."""

    facts: QueueProperties
    # The node that hosts the queue's leader.
    node: str | None = None
    # The policy that currently applies to the queue.
    policy: Policy | None = None
    # The average message size in bytes.
    mean_size: int | None = None
    # The management API's responses for the cluster and the queue.
    overview: Overview = field(default_factory=Overview)
    record: Queue = field(default_factory=Queue)
    policies: VhostPolicies = field(default_factory=lambda: VhostPolicies((), ()))
    # Whether a read's policy hides the queue's own, so that `policy` is only predicted.
    has_temporary_policy: bool = False

    @property
    def consumer_timeout_s(self) -> int:
        """How long a message may stay unacked according to the queue's settings, or else RabbitMQ's default."""
        policy, arguments = self.record.effective_policy or {}, self.record.declared_arguments
        timeouts = map(_to_int_or_none, (policy.get("consumer-timeout"), arguments.get("x-consumer-timeout")))
        return (_pick_lowest_limit(*timeouts) or 1_800_000) // 1000


def fetch_queue_info(broker: Broker, vhost: str, queue: str, max_count: int) -> QueueInfo:
    """Fetch the details that are needed to peek at a queue, after making any automatic scan give way.

    Lock the queue first if you will act on the result, because a concurrent peek can change these details. The result
    doesn't say whether Warren may set policies, so use `can_set_policies` for that.

    Raises NotFoundError if the queue doesn't exist, and BrokerError for other failures.
    """
    was_scanned = suspend_auto_scans(broker.pk, vhost, queue)
    info = fetch_reported_queue_info(broker, vhost, queue, max_count)
    record = info.record
    if not was_scanned or any(one.consumer_tag != AUTO_SCAN_TAG for one in record.consumer_details or ()):
        return info
    # The statistics may be from the moment when the scan held the messages.
    ready = None if record.messages_ready is None else record.messages_ready + (record.messages_unacknowledged or 0)
    record = msgspec.structs.replace(
        record,
        messages_ready=ready,
        messages_unacknowledged=0,
        message_bytes_ready=record.message_bytes,
        consumers=0,
        consumer_details=[],
    )
    facts = replace(info.facts, ready=ready, consumers=0)
    return replace(info, facts=facts, mean_size=_compute_mean_size(record), record=record)


def fetch_reported_queue_info(
    broker: Broker, vhost: str, queue: str, max_count: int, sibling: QueueInfo | None = None
) -> QueueInfo:
    """Fetch a queue's details like `fetch_queue_info`, but without regard to automatic scans.

    `sibling` is a queue in the same vhost that was just fetched. Reusing its policies saves three requests.
    """
    overview = sibling.overview if sibling else get_recent_overview(broker)
    management, reported = fetch_as_either_user(broker, lambda api: _fetch_queue(api, vhost, queue))
    policies = sibling.policies if sibling else VhostPolicies.fetch(management, vhost, _get_version(overview))
    applied = None
    if reported.type == "quorum" and reported.state not in STOPPED_STATES:
        applied = management.fetch_applied_policy(vhost, queue)
    is_hidden = applied is not None and is_temporary_policy(applied.policy)
    if is_hidden:
        applied = None
    if applied and applied.policy and not policies.get_policy(applied.policy):
        policies = VhostPolicies.fetch(management, vhost, policies.version)
        if not policies.get_policy(applied.policy):
            raise ResponseError(ErrorKind.REFUSED_REQUEST, f"The policy of {queue} has just changed.", "Try again.")
    record = policies.apply_reported_policy(reported, applied) if applied else policies.apply_to_queue(reported)
    version = _get_cluster_version(broker, _get_version(overview))
    is_capped = is_limit_capped(reported, policies, version)
    facts = build_queue_properties(record, version, max_count, is_capped=is_capped)
    limits = [facts.delivery_limit]
    if applied and isinstance(record.delivery_limit, int):
        limits.append(compute_delivery_limit(version, {}, {DELIVERY_LIMIT: record.delivery_limit}))
    if is_capped or not (applied or facts.is_stopped):
        limits.append(_get_reported_delivery_limit(reported, facts.queue_type, version))
    facts = replace(facts, delivery_limit=_pick_lowest_limit(*limits))
    if facts.queue_type == "quorum":
        facts = replace(facts, sources=_load_dead_letter_source_queues(broker, vhost, queue, version, policies))
    size = _compute_mean_size(record)
    node = record.leader or record.node
    return QueueInfo(facts, node, policies.get_policy(record.policy), size, overview, record, policies, is_hidden)


def build_queue_properties(record: Queue, version: str, max_count: int, *, is_capped: bool) -> QueueProperties:
    """Return the inputs of the read decision for a fetched or polled queue, apart from its source queues."""
    arguments = record.declared_arguments
    policy = record.effective_policy or {}
    kind = record.type or str(arguments.get("x-queue-type", "classic"))
    retry = policy.get("delayed-retry-type", arguments.get("x-delayed-retry-type", ""))
    return QueueProperties(
        version=version,
        queue_type=kind,
        wanted=max_count,
        ready=record.messages_ready,
        delivery_limit=_compute_effective_delivery_limit(kind, version, arguments, policy),
        limit_fixed=is_capped or is_delivery_limit_disabled(policy.get(DELIVERY_LIMIT)),
        sources=(),
        consumers=record.consumers or 0,
        exclusive_queue=record.exclusive is True,
        auto_delete=record.auto_delete is True,
        exclusive_consumer=any(consumer.exclusive for consumer in record.consumer_details or ()),
        single_active_consumer=arguments.get("x-single-active-consumer") is True,
        state=record.state or "",
        expires_ms=_to_int_or_none(get_effective_value("message-ttl", arguments, policy, kind)),
        delayed_retry=retry if isinstance(retry, str) else "",
        dead_letter_argument="x-dead-letter-exchange" in arguments,
        dead_letter_policy="dead-letter-exchange" in policy,
        may_overflow=_may_overflow(record, policy),
        has_dead_letter_name=is_named_like_dead_letter_queue(record.name),
    )


def is_limit_capped(queue: Queue, policies: VhostPolicies, version: str) -> bool:
    """Return whether an argument or operator policy keeps every policy from raising a queue's delivery limit."""
    operator = policies.find_operator_policy(queue)
    if operator is None and queue.operator_policy:
        return True  # its definition is unknown
    return not can_policy_raise_limit(version, queue.declared_arguments, operator.keys if operator else {})


def fetch_queue_record(broker: Broker, vhost: str, queue: str) -> Queue:
    """Return a queue as the management API reports it, without fetching policies. Raises BrokerError."""
    return fetch_as_either_user(broker, lambda api: _fetch_queue(api, vhost, queue))[1]


def get_queue_amqp_address(broker: Broker, vhost: str, info: QueueInfo) -> Address:
    """Return the AMQP address for reading a queue, based on the details in `info`. Raises BrokerError."""
    return find_amqp_address(get_http_clients(broker).endpoint, lambda: info.overview, vhost, info.node)


def fetch_broker_version(broker: Broker) -> str:
    """Return the broker's version, or an empty string if it reports none. Raises BrokerError."""
    return _get_version(get_recent_overview(broker))


def fetch_management_user_tags(broker: Broker) -> frozenset[str]:
    management = get_api_as_management_user(broker)
    try:
        # With a certificate, another user publishes, and its tags are unknown.
        return management.whoami().tag_set - ({"impersonator"} if broker.amqp_external else set())
    except ForbiddenError, UnauthorizedError:
        return frozenset()  # a user with no tags can't call /api/whoami


def can_set_policies(broker: Broker) -> bool:
    """Return whether the management user may set policies. Raises BrokerError."""
    return bool(fetch_management_user_tags(broker) & _WRITERS)


def can_set_operator_policies(broker: Broker) -> bool:
    """Amazon MQ disables changes to operator policies by default, even for administrators. Raises BrokerError."""
    if "administrator" not in fetch_management_user_tags(broker):
        return False
    return get_api_as_management_user(broker).fetch_overview().is_op_policy_updating_enabled


def fetch_stopped_queues(management: Management, vhost: str) -> dict[str, Queue]:
    """Return a vhost's queues that are down or starting, keyed by name. Raises BrokerError.

    This fetches the whole queue list, because requesting a single classic queue doesn't reveal that its node is down.
    RabbitMQ 3.10 responds with a 404, and 4.0 reports the queue as `running`.
    """
    return {queue.name: queue for queue in management.list_queue_definitions(vhost) if queue.state in STOPPED_STATES}


def _get_api_as_monitoring_user(broker: Broker) -> Management:
    return Management(get_management_user_client(broker).endpoint, client=get_http_clients(broker).patient)


def fetch_as_either_user[T](broker: Broker, fetch: Callable[[Management], T]) -> tuple[Management, T]:
    """Return the API client that may make a request, and the result. The monitoring user is tried first."""
    management = _get_api_as_monitoring_user(broker)
    try:
        return management, fetch(management)
    except ForbiddenError, NoVhostPermissionsError, UnauthorizedError:
        management = get_api_as_management_user(broker)
        return management, fetch(management)


def _fetch_queue(management: Management, vhost: str, name: str) -> Queue:
    if name not in UNNAMEABLE and vhost not in UNNAMEABLE:
        try:
            queue = management.fetch_queue(vhost, name)
        except NotFoundError:
            stopped = fetch_stopped_queues(management, vhost)
            if name not in stopped:
                raise
            return stopped[name]
        may_be_down = queue.messages is None and queue.type == "classic"
        return fetch_stopped_queues(management, vhost).get(name, queue) if may_be_down else queue
    # The management API can't address this name in a URL, so search the list.
    for queue in management.list_queues(vhost):
        if queue.name == name:
            return queue
    raise build_missing_object_error(f"queue {name!r}", vhost, management.endpoint)


def _may_overflow(record: Queue, policy: Mapping[str, Any]) -> bool:
    """Return whether a queue is at least half full, and dead-letters messages when it is full."""
    arguments = record.declared_arguments
    if get_effective_value("overflow", arguments, policy, record.type) == "reject-publish":
        return False
    for key, used in (("max-length", record.messages), ("max-length-bytes", record.message_bytes_ready)):
        limit = _to_int_or_none(get_effective_value(key, arguments, policy, record.type))
        if limit is not None and (used is None or used * 2 >= limit):
            return True
    return False


def _compute_mean_size(record: Queue) -> int | None:
    size, count = record.message_bytes_ready, record.messages_ready
    return size // count if size and count else None


def _get_version(overview: Overview) -> str:
    return overview.lavinmq_version or overview.rabbitmq_version or ""


def _get_cluster_version(broker: Broker, version: str) -> str:
    """Return the cluster's RabbitMQ version, or an empty string if its nodes run different versions."""
    rows = BrokerObject.objects.filter(broker=broker, kind=Kind.NODE.value, gone_ms=None).values_list(
        "detail", flat=True
    )
    details = [msgspec.json.decode(bytes(row), type=NodeDetail) for row in rows]
    if len(details) < 2:
        return version
    others = {parse_major_minor_version(node.rabbitmq_version) for node in details if node.rabbitmq_version}
    return version if others <= {parse_major_minor_version(version)} else ""


def _get_reported_delivery_limit(reported: Queue, kind: str, version: str) -> int | None:
    """Ignore Warren's temporary policy, which the broker still reports for a few seconds after its deletion."""
    policy = {} if is_temporary_policy(reported.policy) else reported.effective_policy or {}
    return _compute_effective_delivery_limit(kind, version, reported.declared_arguments, policy)


def _pick_lowest_limit(*limits: int | None) -> int | None:
    return min((limit for limit in limits if limit is not None), default=None)


def _compute_effective_delivery_limit(
    kind: str, version: str, arguments: dict[str, Any], policy: dict[str, Any]
) -> int | None:
    if kind == "quorum":
        return compute_delivery_limit(version, arguments, policy)
    # LavinMQ supports delivery limits on every queue type.
    return _to_int_or_none(get_effective_value("delivery-limit", arguments, policy, kind))


def is_new_queue_without_sources(broker: Broker, vhost: str, queue: str) -> bool:
    """Return whether a queue's definition hasn't been polled yet, and no queue dead-letters to it.

    For such a queue, this fetches the vhost's topology. Raises BrokerError.
    """
    if _load_polled_definition(broker, vhost, queue) is not None:
        return False
    topology = fetch_topology(broker, vhost)
    # The broker reports a queue's policy seconds late.
    queues = {name: topology.permanent_policies.apply_to_queue(record) for name, record in topology.queues.items()}
    routes = replace(topology, queues=queues).dead_letter_routes
    return routes.complete and queue not in {*routes.dead_letter_queues, *routes.ordinary_queues, *routes.waiting}


def _load_polled_definition(broker: Broker, vhost: str, queue: str) -> QueueDetail | None:
    rows = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE.value, vhost=vhost, name=queue, gone_ms=None)
    stored = rows.values_list("detail", flat=True).first()
    if stored is None:
        return None
    detail = decode_queue_detail(bytes(stored))
    return None if detail.type is None else detail


def _load_dead_letter_source_queues(
    broker: Broker, vhost: str, queue: str, version: str, policies: VhostPolicies
) -> tuple[DeadLetterSourceQueue, ...] | None:
    """Return the queues that dead-letter their messages into `queue`, or None if the list may be incomplete."""
    rows = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE.value, vhost=vhost, gone_ms=None)
    detail = _load_polled_definition(broker, vhost, queue)
    if detail is None:
        return None
    names = detail.all_source_queues.names
    if detail.all_source_queues.count > len(names):
        return None
    sources = [
        (name, decode_queue_detail(bytes(row)))
        for name, row in rows.filter(name__in=names).values_list("name", "detail")
    ]
    if len(sources) < len(names):
        return None
    feeding = []
    for name, source in sources:
        kind = source.type or "quorum"
        record = Queue(name=name, vhost=vhost, type=kind, policy=source.policy, operator_policy=source.operator_policy)
        policy = policies.apply_to_queue(record).effective_policy or {}
        feeding.append(DeadLetterSourceQueue(kind, compute_delivery_limit(version, source.arguments, policy)))
    return tuple(feeding)


def _to_int_or_none(value: Any) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None
