"""The topology of a vhost, as its broker tells it now."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from brokers.by_broker import ByBroker
from brokers.rabbitmq import dead_letters, policy
from brokers.rabbitmq.dead_letter_routes import Dying
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.structs import Binding, Exchange, Policy, Queue
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker

# An answer is shared for so long, seconds: a person who tries keys asks the broker once.
_KEPT_S = 10.0
# A page that refreshes itself must cost the broker little: it keeps a topology for so long for each binding.
_UNATTENDED_S = 0.01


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

    @cached_property
    def router(self) -> Router:
        """How the vhost routes."""
        return Router(self.queues, self.exchanges.values(), self.bindings, self.policies.values(), self.version)

    @cached_property
    def dying(self) -> Mapping[str, Dying]:
        """What each queue does with messages that die in it. Nothing dies in a stream."""
        return {name: self._dying(queue) for name, queue in self.queues.items()}

    @cached_property
    def letter_routes(self) -> dead_letters.LetterRoutes:
        """Where dead letters go, and what is wrong with that."""
        return dead_letters.find(self.dying.values(), self.router, version=self.version)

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

    def _dying(self, queue: Queue) -> Dying:
        if queue.type == "stream":
            return Dying(queue.name, reasons=())
        return dead_letters.dying(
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
    # The two long lists are read side by side.
    with ThreadPoolExecutor(1) as pool:
        bindings = pool.submit(management.bindings, vhost)
        queues, exchanges = management.queue_definitions(vhost), management.exchanges(vhost)
    return Topology(
        {queue.name: queue for queue in queues},
        {exchange.name: exchange for exchange in exchanges},
        tuple(bindings.result()),
        {rule.name: rule for rule in management.policies(vhost)},
        tuple(management.operator_policies(vhost)),
        management.overview().rabbitmq_version or "",
        time.time_ns() // 1_000_000,
    )


class _Held:
    """What one broker told, by vhost, and since when; one person at a time asks it."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.by_vhost: dict[str, tuple[float, int, Topology]] = {}


_held: ByBroker[_Held] = ByBroker(lambda _: _Held())


def _kept_s(kept: Topology, *, unattended: bool) -> float:
    return _KEPT_S + (len(kept.bindings) * _UNATTENDED_S if unattended else 0)


def recent_topology(broker: Broker, vhost: str, *, unattended: bool = False) -> Topology:
    """Return the topology of some seconds ago; a large one may be older if `unattended`. Raises BrokerError."""
    cache = _held[broker.pk]
    with cache.lock:
        at, revision, cached = cache.by_vhost.get(vhost, (0.0, -1, None))
        if (
            cached is None
            or revision != broker.revision
            or time.monotonic() - at > _kept_s(cached, unattended=unattended)
        ):
            cached = read_topology(broker, vhost)
            # Of others, which nobody looks at any more, nothing is kept.
            cache.by_vhost = {
                name: entry
                for name, entry in cache.by_vhost.items()
                if time.monotonic() - entry[0] < _kept_s(entry[2], unattended=True)
            }
            cache.by_vhost[vhost] = (time.monotonic(), broker.revision, cached)
        return cached


def forget(broker: Broker) -> None:
    """Have the broker asked anew: something was changed."""
    _held.forget(broker.pk)
