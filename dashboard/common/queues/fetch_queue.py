"""Fetches a queue directly from its broker when the last poll may be out of date."""

from collections.abc import Hashable
from dataclasses import dataclass

import msgspec

from brokers.rabbitmq.errors import BrokerError, NotFoundError, NoVhostPermissionsError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache


@dataclass(frozen=True, slots=True)
class FetchedQueue:
    """`queue` is None if the queue doesn't exist or the request failed. `is_absent` is true only in the first case."""

    queue: Queue | None = None
    is_absent: bool = False


# A missing queue may be declared at any moment, and reloading the page should find it.
_cache = ReadCache[FetchedQueue](fresh_s=lambda entry: 0.0 if entry.value.is_absent else 4.0, max_size=64)


def fetch_queue(
    broker_id: int, vhost: str, name: str, last_change: Hashable, *, match_policies: bool = False, version: str = ""
) -> FetchedQueue:
    """Fetch a queue from the broker, and cache the response briefly.

    `last_change` is part of the cache key, so a new value forces a new request.

    RabbitMQ is slow to report that a new policy applies to a queue. Pass `match_policies=True` to have Warren determine
    the queue's policy itself.
    """
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None:
        return FetchedQueue()
    key = (vhost, name, last_change)
    return _cache.get(broker, lambda: _fetch_queue_from_broker(broker, vhost, name, match_policies, version), key).value


def _fetch_queue_from_broker(broker: Broker, vhost: str, name: str, match_policies: bool, version: str) -> FetchedQueue:
    try:
        pool = get_http_clients(broker)
        management = Management(pool.endpoint, client=pool.management)
        queue = management.fetch_queue(vhost, name)
    except (BrokerError, DecryptionError) as error:
        # The caller falls back to the last poll. Collection problems are reported on every page.
        return FetchedQueue(
            is_absent=isinstance(error, NotFoundError) and not isinstance(error, NoVhostPermissionsError)
        )
    if not match_policies:
        return FetchedQueue(queue)
    try:
        return FetchedQueue(VhostPolicies.fetch(management, vhost, version).apply_to_queue(queue))
    except BrokerError:
        # The policy that the broker reports is at most a few seconds old.
        return FetchedQueue(queue)


def merge_fetched_queue_definition(detail: QueueDetail, queue: Queue | None) -> QueueDetail:
    """Return a copy of a queue's stored definition, updated with values just fetched from the broker."""
    if queue is None or queue.type is None:
        return detail
    return msgspec.structs.replace(
        detail,
        type=queue.type,
        durable=queue.durable,
        auto_delete=queue.auto_delete,
        exclusive=queue.exclusive,
        arguments=queue.declared_arguments,
        policy=queue.policy or None,
        operator_policy=queue.operator_policy or None,
        effective_policy=detail.effective_policy if queue.effective_policy is None else queue.effective_policy,
        state=queue.state or detail.state,
        node=queue.leader or queue.node or detail.node,
        members=tuple(queue.members or ()),
        online=tuple(queue.online or ()),
    )
