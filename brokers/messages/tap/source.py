"""Reads the watched queue or exchange, and its bindings, from the management API."""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Literal

from brokers.core import clock
from brokers.messages.errors import TapError
from brokers.messages.queues.facts import get_api_as_management_user
from brokers.messages.tap.bindings import BindingSelection, SkipReason, is_application_binding, select_bindings
from brokers.messages.tap.custody import RouteCheck
from brokers.messages.tap.cycles import find_cycle_bindings, has_at_least_once_queues
from brokers.messages.tap.queue import check_policies, list_effective_policies
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.rabbitmq.own_queues import TAP_PREFIX, is_own_queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.rabbitmq.routing.simulation import Router, to_amqp_exchange_name
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.temporary_queues import is_targeted_expiry_policy, is_temporary_queue
from brokers.topology.reading import fetch_topology, get_recent_topology

MAX_LISTED_BINDINGS: Final = 2000
# A binding that is removed and restored between two checks goes unnoticed.
_SHORTEST_INTERVAL_S: Final = 0.15
# Larger topologies are checked less often, so that their checks cost the broker no more.
_INTERVAL_PER_REQUEST_S: Final = 0.15
_INTERVAL_PER_BINDING_S: Final = 0.004


@dataclass(frozen=True, slots=True)
class TapTarget:
    vhost: str
    kind: Literal["queue", "exchange"]
    name: str
    # Leave out exchanges that have an alternate exchange, and temporary queues.
    skip_risky_routes: bool = False


class TapSource:
    """What a tap watches. The constructor and all methods raise BrokerError or TapError."""

    def __init__(self, broker: Broker, target: TapTarget) -> None:
        require_taps_enabled(broker)
        if target.kind == "exchange" and not to_amqp_exchange_name(target.name):
            raise TapError("A tap needs a binding, and RabbitMQ allows none on the default exchange.")
        if not target.name or is_own_queue(target.name):
            raise TapError(f"Choose an application’s {target.kind}. Warren’s own can’t be watched.")
        self.target = target
        self.tap_name = TAP_PREFIX + secrets.token_hex(8)
        self.selection = BindingSelection()
        self.check_interval_s = _SHORTEST_INTERVAL_S
        self.policy_warning = ""
        self.router = Router((), (), ())
        self.may_have_cycles = False
        # The exchanges that lost a binding to the tap, which then missed messages.
        self.interrupted: frozenset[str] = frozenset()
        # Every read of the bindings, until the tap has applied it.
        self.checks: deque[RouteCheck] = deque()
        self._queues: dict[str, Queue] = {}
        self._broker = broker
        self._api = get_vhost_api(broker, target.vhost)
        self._exchanges: dict[str, Exchange | None] = {}
        self._bindings: dict[str, list[Binding]] = {}
        self._cycles: frozenset[tuple[str, str]] = frozenset()
        overview = self._api.fetch_overview()
        self.version = overview.rabbitmq_version or ""
        nodes = {listener.node for listener in overview.listeners or ()}
        self.is_cluster = len(nodes) != 1
        watched = self.fetch_target()
        self.is_stream = isinstance(watched, Queue) and watched.type == "stream"
        if isinstance(watched, Queue) and self.is_stream:
            self.node = watched.leader or watched.node
        else:
            # If the tap's node fails, the management API must still work, to remove the tap.
            self.node = max((node for node in nodes if node != overview.node), default=None)
            self.check_policies()
            if target.skip_risky_routes and target.kind == "exchange":
                self._queues = {one.name: one for one in self._api.list_queue_definitions(target.vhost)}
            self.may_have_cycles = has_at_least_once_queues(broker, target.vhost)
            if self.may_have_cycles:
                self._cycles = find_cycle_bindings(get_recent_topology(broker, target.vhost))
            self.refresh_selection()

    def fetch_target(self) -> Queue | Exchange:
        fetch = self._api.fetch_queue if self.target.kind == "queue" else self._api.fetch_exchange
        with self._record_deletion():
            return fetch(self.target.vhost, self.target.name)

    def check_policies(self) -> None:
        self._policies = VhostPolicies.fetch(self._api, self.target.vhost, self.version)
        self.policy_warning = check_policies(self._policies, self.target.vhost, self.tap_name)

    def verify_selection(self) -> None:
        """Select the bindings without any cached data. Call this before copying a new one."""
        self._exchanges = {}
        if self.may_have_cycles:
            self._cycles = find_cycle_bindings(fetch_topology(self._broker, self.target.vhost))
        self.refresh_selection()

    def refresh_selection(self) -> None:
        target = self.target
        self._bindings = {}
        started_at = clock.monotonic()
        with self._record_deletion():
            if target.kind == "queue":
                bindings = self._remember("", self._api.list_queue_bindings(target.vhost, target.name))
            else:
                bindings = self.list_bindings_from(target.name)
            self.selection = select_bindings(bindings, self, self._cycles, self.selection.routes, self._find_risk)
        self.checks.append(RouteCheck(started_at, self.selection.routes))
        listed = [binding for found in self._bindings.values() for binding in found]
        in_use = {*self._bindings, *(binding.source for binding in listed)}
        self._exchanges = {name: one for name, one in self._exchanges.items() if one and name in in_use}
        queues = [one.destination for one in listed if one.destination_type == "queue" and is_application_binding(one)]
        self._queues = {name: self._queues[name] for name in queues if name in self._queues}
        self.router = Router(queues, filter(None, self._exchanges.values()), listed, version=self.version)
        cost_s = len(self._bindings) * _INTERVAL_PER_REQUEST_S + len(listed) * _INTERVAL_PER_BINDING_S
        self.check_interval_s = max(_SHORTEST_INTERVAL_S, cost_s)

    def list_tap_bindings(self) -> set[tuple[str, str]]:
        return {
            (one.source, one.routing_key)
            for one in self._api.list_bindings_to_exchange(self.target.vhost, self.tap_name)
        }

    def find_exchange(self, name: str) -> Exchange | None:
        if name not in self._exchanges:
            try:
                self._exchanges[name] = self._api.fetch_exchange(self.target.vhost, name)
            except NotFoundError:
                self._exchanges[name] = None
        return self._exchanges[name]

    def list_bindings_from(self, name: str) -> Sequence[Binding]:
        if name in self._bindings:
            return self._bindings[name]
        return self._remember(name, self._api.list_exchange_bindings(self.target.vhost, name))

    @contextmanager
    def _record_deletion(self) -> Iterator[None]:
        """A deleted source may be back by the tap's last check."""
        try:
            yield
        except NotFoundError:
            self.checks.append(RouteCheck(0))
            raise

    def _find_risk(self, exchange: Exchange, queues: list[str]) -> SkipReason | None:
        if not self.target.skip_risky_routes:
            return None
        policies = list_effective_policies(
            self._policies.policies, self.target.vhost, "exchange", exchange.name, self.version
        )
        if any(
            keys.get("alternate-exchange") for keys in (exchange.declared_arguments, *(one.keys for one in policies))
        ):
            return SkipReason.ALTERNATE
        return SkipReason.TEMPORARY if all(map(self._is_temporary, queues)) else None

    def _is_temporary(self, name: str) -> bool:
        if name not in self._queues:
            try:
                self._queues[name] = self._api.fetch_queue(self.target.vhost, name)
            except NotFoundError:
                return True
        one = self._queues[name]
        policy = self._policies.find_policy(one)
        detail = QueueDetail(
            durable=one.durable,
            auto_delete=one.auto_delete,
            exclusive=one.exclusive,
            arguments=one.declared_arguments,
            effective_policy=policy.keys if policy else {},
            has_targeted_expiry=is_targeted_expiry_policy(policy),
        )
        return is_temporary_queue(name, detail)

    def _remember(self, name: str, bindings: list[Binding]) -> Sequence[Binding]:
        self._bindings[name] = bindings
        if sum(map(len, self._bindings.values())) > MAX_LISTED_BINDINGS:
            raise TapError(
                f"Following more than {MAX_LISTED_BINDINGS:,} bindings would put too much load on the broker. "
                "Watch a queue with fewer bindings."
            )
        return bindings


def require_taps_enabled(broker: Broker) -> None:
    if Broker.objects.filter(pk=broker.pk, taps_disabled=True).exists():
        raise TapError(f"An administrator has disabled live taps on {broker.name}.")


def get_vhost_api(broker: Broker, vhost: str) -> Management:
    clients = get_http_clients_or_raise(broker)
    monitoring = Management(clients.endpoint, client=clients.patient)
    return monitoring if monitoring.can_access_vhost(vhost) else get_api_as_management_user(broker)
