"""Fetches and caches the topology of a vhost."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from brokers.core import clock
from brokers.rabbitmq.dead_letters.queues import DeadLetterRoutes, find_dead_letter_routes, get_dead_letter_settings
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy, Queue
from brokers.rabbitmq.policies import policy
from brokers.rabbitmq.policies.vhost import VhostPolicies, is_temporary_policy
from brokers.rabbitmq.routing.simulation import Router
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.connections import get_management_user_client, get_recent_overview
from brokers.registry.models import Broker
from brokers.registry.read_cache import Entry, ReadCache

# How long a topology is cached, so that a user who tries several routing keys causes only one fetch.
FRESH_S = 10.0
# Extra cache time per binding for auto-refreshing pages, which must put little load on the broker.
_UNATTENDED_S = 0.01
# Listing this many bindings is slow, so a topology of this size is kept for a day.
_LARGE, _LARGE_KEPT_S = 500, 86_400.0


@dataclass(frozen=True)
class Topology:
    """A vhost's queues, exchanges, bindings and policies.

    `read_ms` is when they were fetched, in Unix milliseconds. `version` is the broker's version, or empty if unknown.
    """

    queues: Mapping[str, Queue]
    exchanges: Mapping[str, Exchange]
    bindings: tuple[Binding, ...]
    policies: Mapping[str, Policy] = field(default_factory=dict)
    operator_policies: tuple[Policy, ...] = ()
    version: str = ""
    read_ms: int = 0
    # A cache for values derived from this topology.
    memo: dict[str, Any] = field(default_factory=dict, init=False, compare=False, repr=False)

    @cached_property
    def router(self) -> Router:
        return Router(self.queues, self.exchanges.values(), self.bindings, self.policies.values(), self.version)

    @cached_property
    def permanent_policies(self) -> VhostPolicies:
        """The policies and operator policies, without Warren's temporary ones."""
        kept = tuple(one for one in self.policies.values() if not is_temporary_policy(one.name))
        return VhostPolicies(kept, self.operator_policies, self.version)

    @cached_property
    def dead_letter_settings_by_queue(self) -> Mapping[str, DeadLetterSettings]:
        return {name: self._get_dead_letter_settings(queue) for name, queue in self.queues.items()}

    @cached_property
    def dead_letter_routes(self) -> DeadLetterRoutes:
        """The vhost's dead-letter queues, delay queues and dead-lettering problems."""
        return find_dead_letter_routes(self.dead_letter_settings_by_queue.values(), self.router, version=self.version)

    @property
    def age_s(self) -> float:
        """Seconds since the topology was fetched."""
        return abs(clock.now_ms() - self.read_ms) / 1000

    @property
    def major_minor_version(self) -> tuple[int, ...]:
        """The broker's major and minor version, or () if unknown."""
        return parse_major_minor_version(self.version)

    def get_dead_letter_queues(self, overrides: Mapping[str, bool]) -> set[str]:
        """Return the detected dead-letter queues, with users' corrections: True adds a queue, and False removes it."""
        return {name for name in (*self.dead_letter_routes.dead_letter_queues, *overrides) if overrides.get(name, True)}

    def get_effective_policy(self, queue: Queue) -> Mapping[str, Any]:
        """Return the merged definition of a queue's policy and operator policy."""
        if queue.effective_policy is not None:
            return queue.effective_policy
        # Up to 4.0, the queue list has only the policy's name.
        own = self.policies.get(queue.policy or "")
        operator = policy.find_matching_policy(
            self.operator_policies, queue.vhost, queue.name, queue.type, version=self.version
        )
        return policy.merge_policy_definitions(own.keys if own else {}, operator.keys if operator else {})

    def _get_dead_letter_settings(self, queue: Queue) -> DeadLetterSettings:
        if queue.type == "stream":
            return DeadLetterSettings(queue.name, reasons=())
        return get_dead_letter_settings(
            queue.name,
            queue.declared_arguments,
            self.get_effective_policy(queue),
            queue.type,
            policy_name=queue.policy or "",
            version=self.version,
        )


def fetch_topology(broker: Broker, vhost: str) -> Topology:
    """Fetch a vhost's topology from the broker, bypassing the cache. Raises BrokerError."""
    client = get_management_user_client(broker)
    management = Management(client.endpoint, client=client)
    # The bindings take the longest, so fetch everything else in the meantime.
    with ThreadPoolExecutor(1) as pool:
        bindings = pool.submit(management.list_bindings, vhost)
        queues = {queue.name: queue for queue in management.list_queue_definitions(vhost)}
        exchanges = {exchange.name: exchange for exchange in management.list_exchanges(vhost)}
        policies = {rule.name: rule for rule in management.list_policies(vhost)}
        operator_policies = tuple(management.list_operator_policies(vhost))
        version = get_recent_overview(broker).rabbitmq_version or ""
    return Topology(queues, exchanges, tuple(bindings.result()), policies, operator_policies, version, clock.now_ms())


def _get_cache_ttl_for_auto_refresh_s(entry: Entry[Topology]) -> float:
    return FRESH_S + len(entry.value.bindings) * _UNATTENDED_S


def _get_cache_retention_s(entry: Entry[Topology]) -> float:
    return _LARGE_KEPT_S if len(entry.value.bindings) >= _LARGE else FRESH_S


_cache = ReadCache[Topology](fresh_s=lambda _: FRESH_S, keep_s=_get_cache_retention_s)


def get_recent_topology(broker: Broker, vhost: str, *, unattended: bool = False) -> Topology:
    """Return a vhost's topology, cached for a few seconds. Raises BrokerError.

    Set `unattended` for automatic page refreshes. To reduce load on the broker, a large topology is then cached for
    longer.
    """
    return _cache.get(
        broker, lambda: fetch_topology(broker, vhost), vhost, _get_cache_ttl_for_auto_refresh_s if unattended else None
    ).value


def get_possibly_stale_topology(broker: Broker, vhost: str) -> Topology:
    """Return a vhost's topology, accepting an older cached copy if the vhost is large. Raises BrokerError."""
    return _cache.get(broker, lambda: fetch_topology(broker, vhost), vhost, _get_cache_retention_s).value


def invalidate_topologies(broker: Broker) -> None:
    """Clear a broker's cached topologies after a change."""
    _cache.invalidate(broker.pk)
