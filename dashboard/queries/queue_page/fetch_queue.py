"""Reads one queue from its broker, for the time between a change and the poll that records it."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

import msgspec

from brokers.messages.vhost_policies import VhostPolicies
from brokers.rabbitmq.errors import BrokerError, NoPermissionRowError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Queue
from brokers.read_cache import ReadCache
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class FetchedQueue:
    """If the request failed, `queue` is None and `is_absent` is False."""

    queue: Queue | None = None
    is_absent: bool = False


# A missing queue may be declared at any moment, and reloading the page should find it.
_cache = ReadCache[FetchedQueue](fresh_s=lambda entry: 0.0 if entry.value.is_absent else 4.0, max_size=64)


def fetch_queue(
    broker_id: int, vhost: str, name: str, last_change: Hashable, *, match_policies: bool = False, version: str = ""
) -> FetchedQueue:
    """Request a queue from the broker. Answers are shared for a few seconds, until `last_change` differs.

    RabbitMQ reports a queue's old policy for a few seconds after a change. `match_policies` reads the policies instead.
    """
    broker = Broker.objects.filter(pk=broker_id, paused=False).first()
    if broker is None:
        return FetchedQueue()
    key = (vhost, name, last_change)
    return _cache.get(broker, lambda: _fetch(broker, vhost, name, match_policies, version), key).value


def _fetch(broker: Broker, vhost: str, name: str, match_policies: bool, version: str) -> FetchedQueue:
    try:
        pool = http_clients(broker)
        management = Management(pool.endpoint, client=pool.management)
        queue = management.queue(vhost, name)
    except (BrokerError, SealedError) as error:
        # The caller falls back to the last poll. Collection problems are reported on every page.
        return FetchedQueue(is_absent=isinstance(error, NotFoundError) and not isinstance(error, NoPermissionRowError))
    if not match_policies:
        return FetchedQueue(queue)
    try:
        return FetchedQueue(VhostPolicies.read(management, vhost, version).applied(queue))
    except BrokerError:
        # The policy that the broker reports is at most a few seconds old.
        return FetchedQueue(queue)


def detail_with(detail: QueueDetail, queue: Queue | None) -> QueueDetail:
    """Return the stored definition, updated with what the broker has just reported."""
    if queue is None or queue.type is None:
        return detail
    return msgspec.structs.replace(
        detail,
        type=queue.type,
        durable=queue.durable,
        auto_delete=queue.auto_delete,
        exclusive=queue.exclusive,
        arguments=queue.declared,
        policy=queue.policy or None,
        operator_policy=queue.operator_policy or None,
        effective_policy=detail.effective_policy if queue.effective is None else queue.effective,
        state=queue.state or detail.state,
        node=queue.leader or queue.node or detail.node,
        members=tuple(queue.members or ()),
        online=tuple(queue.online or ()),
    )
