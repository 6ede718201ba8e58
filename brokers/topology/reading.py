"""The topology of a vhost, as its broker tells it now."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from brokers import leases
from brokers.rabbitmq import dead_letters, policy
from brokers.rabbitmq.dead_letter_routes import DeadLettering
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.structs import Binding, Exchange, Policy, Queue
from brokers.read_cache import Entry, ReadCache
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


def _unattended_s(entry: Entry[Topology]) -> float:
    return FRESH_S + len(entry.value.bindings) * _UNATTENDED_S


def _kept_s(entry: Entry[Topology]) -> float:
    return _LARGE_KEPT_S if len(entry.value.bindings) >= _LARGE else FRESH_S


_cache = ReadCache[Topology](fresh_s=lambda _: FRESH_S, keep_s=_kept_s)


def recent_topology(broker: Broker, vhost: str, *, unattended: bool = False) -> Topology:
    """Return the topology of some seconds ago; a large one may be older if `unattended`. Raises BrokerError."""
    return _cache.get(broker, lambda: read_topology(broker, vhost), vhost, _unattended_s if unattended else None).value


def last_topology(broker: Broker, vhost: str) -> Topology:
    """Return the last topology of a large vhost without asking the broker, else a recent one. Raises BrokerError."""
    return _cache.get(broker, lambda: read_topology(broker, vhost), vhost, _kept_s).value


def forget(broker: Broker) -> None:
    """Have the broker asked anew: something was changed."""
    _cache.forget(broker.pk)
