"""The topology of a vhost, as its broker tells it now."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from brokers import leases
from brokers.by_broker import ByBroker
from brokers.rabbitmq import dead_letters, policy
from brokers.rabbitmq.dead_letter_routes import DeadLettering
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.structs import Binding, Exchange, Policy, Queue
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker

# An answer is shared for so long, seconds: a person who tries keys asks the broker once.
FRESH_S = 10.0
# A page that refreshes itself must cost the broker little: it keeps a topology for so long for each binding.
_UNATTENDED_S = 0.01
# A broker needs a noticeable time to list so many bindings. Such a topology is kept for a day.
_LARGE, _LARGE_KEPT_S = 500, 86_400.0


@dataclass(frozen=True)
class Topology:
    """What a vhost declares. `read_ms`: when the broker told it, in Unix ms. `version` is the broker's, or empty."""

    queues: Mapping[str, Queue]
    exchanges: Mapping[str, Exchange]
    bindings: tuple[Binding, ...]
    policies: Mapping[str, Policy] = field(default_factory=dict)
    operator_policies: tuple[Policy, ...] = ()
    version: str = ""
    read_ms: int = 0
    # What readers have computed from it.
    memo: dict[str, Any] = field(default_factory=dict, init=False, compare=False, repr=False)

    @cached_property
    def router(self) -> Router:
        """How the vhost routes."""
        return Router(self.queues, self.exchanges.values(), self.bindings, self.policies.values(), self.version)

    @cached_property
    def dead_lettering(self) -> Mapping[str, DeadLettering]:
        """What each queue does with messages that die in it. Nothing dies in a stream."""
        return {name: self._dying(queue) for name, queue in self.queues.items()}

    @cached_property
    def letter_routes(self) -> dead_letters.LetterRoutes:
        """Where dead letters go, and what is wrong with that."""
        return dead_letters.find(self.dead_lettering.values(), self.router, version=self.version)

    @property
    def age_s(self) -> float:
        """Seconds since it was read."""
        return abs(leases.now_ms() - self.read_ms) / 1000

    @property
    def release(self) -> tuple[int, ...]:
        """The broker's major and minor version; empty where it is unknown."""
        return tuple(int(part) for part in self.version.split(".")[:2] if part.isdigit())

    def in_force(self, queue: Queue) -> Mapping[str, Any]:
        """Return what a queue's policies define together."""
        if queue.effective is not None:
            return queue.effective
        # Up to 4.0 the list names the policy only.
        own = self.policies.get(queue.policy or "")
        operator = policy.matching(self.operator_policies, queue.vhost, queue.name, queue.type, version=self.version)
        return policy.merged(own.keys if own else {}, operator.keys if operator else {})

    def _dying(self, queue: Queue) -> DeadLettering:
        if queue.type == "stream":
            return DeadLettering(queue.name, reasons=())
        return dead_letters.dead_lettering(
            queue.name,
            queue.declared,
            self.in_force(queue),
            queue.type,
            policy_name=queue.policy or "",
            version=self.version,
        )


def topology(
    queues: Iterable[Queue], exchanges: Iterable[Exchange], bindings: Iterable[Binding], version: str = ""
) -> Topology:
    """Return the topology of what is given."""
    return Topology(
        {queue.name: queue for queue in queues},
        {exchange.name: exchange for exchange in exchanges},
        tuple(bindings),
        version=version,
    )


def read_topology(broker: Broker, vhost: str) -> Topology:
    """Ask a broker for the topology of a vhost. Raises BrokerError."""
    client = acting_client(broker)
    management = Management(client.endpoint, client=client)
    # The bindings take longest: the rest is read meanwhile.
    with ThreadPoolExecutor(1) as pool:
        bindings = pool.submit(management.bindings, vhost)
        queues = {queue.name: queue for queue in management.queue_definitions(vhost)}
        exchanges = {exchange.name: exchange for exchange in management.exchanges(vhost)}
        policies = {rule.name: rule for rule in management.policies(vhost)}
        operator_policies = tuple(management.operator_policies(vhost))
        version = management.overview().rabbitmq_version or ""
    return Topology(queues, exchanges, tuple(bindings.result()), policies, operator_policies, version, leases.now_ms())


class _Cache:
    """The last topology of each vhost, with the revision of the broker's settings. One request at a time reads one."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.by_vhost: dict[str, tuple[int, Topology]] = {}

    def get(self, broker: Broker, vhost: str) -> Topology | None:
        revision, cached = self.by_vhost.get(vhost, (-1, None))
        return cached if revision == broker.revision else None


_caches: ByBroker[_Cache] = ByBroker(lambda _: _Cache())


def recent_topology(broker: Broker, vhost: str, *, unattended: bool = False) -> Topology:
    """Return the topology of some seconds ago; a large one may be older if `unattended`. Raises BrokerError."""
    cache = _caches[broker.pk]
    with cache.lock:
        cached = cache.get(broker, vhost)
        if cached is None or cached.age_s > FRESH_S + (len(cached.bindings) * _UNATTENDED_S if unattended else 0):
            cached = read_topology(broker, vhost)
            others = {name: entry for name, entry in cache.by_vhost.items() if _is_kept(entry[1])}
            cache.by_vhost = others | {vhost: (broker.revision, cached)}
        return cached


def last_topology(broker: Broker, vhost: str) -> Topology:
    """Return the last topology of a large vhost without asking the broker, else a recent one. Raises BrokerError."""
    cached = _caches[broker.pk].get(broker, vhost)
    return cached if cached is not None and _is_kept(cached) else recent_topology(broker, vhost)


def _is_kept(cached: Topology) -> bool:
    return cached.age_s <= (_LARGE_KEPT_S if len(cached.bindings) >= _LARGE else FRESH_S)


def forget(broker: Broker) -> None:
    """Have the broker asked anew: something was changed."""
    _caches.forget(broker.pk)
