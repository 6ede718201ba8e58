"""A broker's policies, read on request, with the queues and exchanges that they can match."""

from __future__ import annotations

import re
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

import msgspec

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.policy import matching
from brokers.rabbitmq.policy_change import PolicyTarget
from brokers.rabbitmq.structs import Policy
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.facts import BrokerFacts


@dataclass(frozen=True)
class Policies:
    """The policies of one vhost, or of all that the user sees. `problem` says why they could not be read."""

    facts: BrokerFacts
    vhost: str
    regular: tuple[Policy, ...] = ()
    operator: tuple[Policy, ...] = ()
    problem: str = ""

    @property
    def version(self) -> str:
        """The RabbitMQ version, which decides the queue types that a policy can match."""
        return self.facts.version.split(" ")[0]

    def in_vhost(self, vhost: str, *, operator: bool) -> list[Policy]:
        """Return the policies or the operator policies of a vhost."""
        return [policy for policy in (self.operator if operator else self.regular) if policy.vhost == vhost]

    def find(self, name: str, *, operator: bool) -> Policy | None:
        """Return a policy of the selected vhost."""
        return next((policy for policy in self.in_vhost(self.vhost, operator=operator) if policy.name == name), None)

    @cached_property
    def targets(self) -> dict[str, list[PolicyTarget]]:
        """Queues and exchanges as of the last poll, for the selected vhost and every vhost that has a policy."""
        targets: dict[str, list[PolicyTarget]] = defaultdict(list)
        if self.facts.snapshot is None:
            return targets
        vhosts = {self.vhost, *(policy.vhost for policy in (*self.regular, *self.operator))}
        for queue in self.facts.snapshot.table(Kind.QUEUE).objects:
            if queue.vhost in vhosts:
                queue_type = msgspec.json.decode(queue.detail, type=QueueDetail).type
                targets[queue.vhost].append(PolicyTarget(queue.name, "queue", queue_type))
        for exchange in self.facts.snapshot.table(Kind.EXCHANGE).objects:
            if exchange.name and exchange.vhost in vhosts:
                targets[exchange.vhost].append(PolicyTarget(exchange.name, "exchange"))
        return targets

    def matches(self, name: str, kind: str = "queue") -> list[Policy]:
        """Return the policies that match a name in the selected vhost. The first one applies."""
        known = (one.type for one in self.targets[self.vhost] if (one.name, one.kind) == (name, kind))
        queue_type = next(known, None)
        found = [
            policy
            for policy in self.regular
            if matching([policy], self.vhost, name, queue_type, kind=kind, version=self.version)
        ]
        return sorted(found, key=lambda policy: (-policy.priority, policy.name))

    def draft_for(self, name: str, kind: str) -> Policy:
        """Return the policy to edit for a single queue or exchange.

        Only one policy applies to an object. A new one therefore outranks the current policy and copies its keys, so
        that saving removes nothing, such as a dead-letter exchange.
        """
        pattern = f"^{re.escape(name)}$"
        current = next(iter(self.matches(name, kind)), None)
        if current is not None and current.pattern == pattern:
            return current
        return Policy(
            vhost=self.vhost,
            name=f"{name}-only" if self.find(name, operator=False) else name,
            pattern=pattern,
            apply_to=f"{kind}s",
            priority=current.priority + 1 if current else 0,
            definition=current.keys if current else {},
        )


def read_policies(rights: Rights, broker: Broker, facts: BrokerFacts, vhost: str) -> Policies:
    """Query the broker for the policies of a vhost, or of all vhosts if `vhost` is empty."""
    try:
        pools = http_clients(broker)
        api = Management(pools.endpoint, client=pools.management)
        responses = api.policies(vhost or None), api.operator_policies(vhost or None)
    except SealedError as error:
        return Policies(facts, vhost, problem=str(error))
    except BrokerError as error:
        problem = error.sentence if facts.sees_all_vhosts else f"The request to {broker.name} failed."
        return Policies(facts, vhost, problem=problem)
    sees = rights.vhost_test(broker.pk)
    regular, operator = (tuple(policy for policy in policies if sees(policy.vhost)) for policies in responses)
    return Policies(facts, vhost, regular, operator)
