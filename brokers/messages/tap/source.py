"""Reads the watched queue or exchange, and its bindings, from the management API."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from brokers.messages.errors import TapError
from brokers.messages.facts import get_api_as_management_user
from brokers.messages.tap.bindings import BindingSelection, is_application_binding, select_bindings
from brokers.messages.tap.cycles import find_cycle_bindings, has_at_least_once_queues
from brokers.messages.tap.queue import check_policies
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.rabbitmq.own_queues import TAP_PREFIX, is_own_queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.rabbitmq.routing.simulation import Router, to_amqp_exchange_name
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology, get_recent_topology

MAX_LISTED_BINDINGS: Final = 2000
_SHORTEST_INTERVAL_S: Final = 0.5
# Larger topologies are checked less often, so that their checks cost the broker no more.
_INTERVAL_PER_REQUEST_S: Final = 0.15
_INTERVAL_PER_BINDING_S: Final = 0.004


@dataclass(frozen=True, slots=True)
class TapTarget:
    vhost: str
    kind: Literal["queue", "exchange"]
    name: str


class TapSource:
    """What a tap watches. The constructor and all methods raise BrokerError or TapError."""

    def __init__(self, broker: Broker, target: TapTarget) -> None:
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
        self._broker = broker
        self._api = get_vhost_api(broker, target.vhost)
        self._exchanges: dict[str, Exchange | None] = {}
        self._bindings: dict[str, list[Binding]] = {}
        self._cycles: frozenset[tuple[str, str]] = frozenset()
        overview = self._api.fetch_overview()
        self._version = overview.rabbitmq_version or ""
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
            self.may_have_cycles = has_at_least_once_queues(broker, target.vhost)
            if self.may_have_cycles:
                self._cycles = find_cycle_bindings(get_recent_topology(broker, target.vhost))
            self.refresh_selection()

    def fetch_target(self) -> Queue | Exchange:
        fetch = self._api.fetch_queue if self.target.kind == "queue" else self._api.fetch_exchange
        return fetch(self.target.vhost, self.target.name)

    def check_policies(self) -> None:
        policies = VhostPolicies.fetch(self._api, self.target.vhost, self._version)
        self.policy_warning = check_policies(policies, self.target.vhost, self.tap_name)

    def verify_selection(self) -> None:
        """Select the bindings without any cached data. Call this before copying a new one."""
        self._exchanges = {}
        if self.may_have_cycles:
            self._cycles = find_cycle_bindings(fetch_topology(self._broker, self.target.vhost))
        self.refresh_selection()

    def refresh_selection(self) -> None:
        target = self.target
        self._bindings = {}
        if target.kind == "queue":
            bindings = self._remember("", self._api.list_queue_bindings(target.vhost, target.name))
        else:
            bindings = self.list_bindings_from(target.name)
        self.selection = select_bindings(bindings, self, self._cycles)
        listed = [binding for found in self._bindings.values() for binding in found]
        in_use = {*self._bindings, *(binding.source for binding in listed)}
        self._exchanges = {name: one for name, one in self._exchanges.items() if one and name in in_use}
        queues = [one.destination for one in listed if one.destination_type == "queue" and is_application_binding(one)]
        self.router = Router(queues, filter(None, self._exchanges.values()), listed, version=self._version)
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

    def _remember(self, name: str, bindings: list[Binding]) -> Sequence[Binding]:
        self._bindings[name] = bindings
        if sum(map(len, self._bindings.values())) > MAX_LISTED_BINDINGS:
            raise TapError(
                f"Following more than {MAX_LISTED_BINDINGS:,} bindings would put too much load on the broker. "
                "Watch a queue with fewer bindings."
            )
        return bindings


def get_vhost_api(broker: Broker, vhost: str) -> Management:
    clients = get_http_clients_or_raise(broker)
    monitoring = Management(clients.endpoint, client=clients.patient)
    return monitoring if monitoring.can_access_vhost(vhost) else get_api_as_management_user(broker)
