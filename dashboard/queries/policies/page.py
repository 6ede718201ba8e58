"""The policies of a vhost as their page shows them, and what a changed one would mean."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.policy import matching
from brokers.rabbitmq.policy_change import PolicyCoverage, PolicyTarget, Takeover, in_force, takeovers
from brokers.rabbitmq.structs import Policy
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queue_page.definition import value_text

_NAMED = 3


@dataclass(frozen=True, slots=True)
class KeyChangeRow:
    """A key before and after, as text."""

    key: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class TakeoverRow:
    """Queues and exchanges that change together, and the first of their names."""

    before: str
    after: str
    queues: int
    exchanges: int
    names: tuple[str, ...]
    changes: tuple[KeyChangeRow, ...]

    @property
    def number(self) -> int:
        """How many things these are."""
        return self.queues + self.exchanges

    @property
    def says(self) -> str:
        """Say from which policy they go to which."""
        if self.before == self.after:
            return f"stay{'s' if self.number == 1 else ''} with {self.before}"
        return f"from {self.before or 'no policy'} to {self.after or 'no policy'}"

    @property
    def more(self) -> int:
        """Things that are not named."""
        return self.number - len(self.names)


@dataclass(frozen=True, slots=True)
class PoliciesPage:
    """The policies and operator policies of a vhost. `problem` says why they are unknown."""

    policies: tuple[PolicyCoverage, ...] = ()
    operators: tuple[PolicyCoverage, ...] = ()
    things: tuple[PolicyTarget, ...] = ()
    version: str = ""
    problem: str = ""

    def policy(self, name: str, *, operator: bool) -> Policy | None:
        """Return a policy by its name."""
        return next((entry.policy for entry in self._of(operator=operator) if entry.policy.name == name), None)

    def changes(self, vhost: str, name: str, changed: Policy | None, *, operator: bool) -> tuple[TakeoverRow, ...]:
        """Return what changes if a policy becomes another one."""
        policies = [entry.policy for entry in self._of(operator=operator)]
        return tuple(map(self._takeover, takeovers(self.things, policies, name, changed, vhost, self.version)))

    def of_queue(self, vhost: str, name: str) -> str:
        """Say which policy a queue has, or would have."""
        thing = next(
            (thing for thing in self.things if thing.name == name and thing.kind == "queue"), PolicyTarget(name)
        )
        policies = [entry.policy for entry in self.policies]
        applying = matching(policies, vhost, name, thing.type, version=self.version)
        if applying is None:
            return "No policy matches it."
        rivals = (policy for policy in policies if policy is not applying)
        others = [rival.name for rival in rivals if matching([rival], vhost, name, thing.type, version=self.version)]
        too = f" Below it, or beside it: {', '.join(others)}." if others else ""
        return f"{applying.name} applies.{too}"

    def _of(self, *, operator: bool) -> tuple[PolicyCoverage, ...]:
        return self.operators if operator else self.policies

    def _takeover(self, takeover: Takeover) -> TakeoverRow:
        return TakeoverRow(
            takeover.before,
            takeover.after,
            sum(thing.kind == "queue" for thing in takeover.things),
            sum(thing.kind == "exchange" for thing in takeover.things),
            tuple(thing.name for thing in takeover.things[:_NAMED]),
            tuple(KeyChangeRow(change.key, _text(change.before), _text(change.after)) for change in takeover.changes),
        )


def policies_page(broker: Broker, facts: BrokerFacts, vhost: str) -> PoliciesPage:
    """Ask the broker for the policies of a vhost."""
    things = _things(facts, vhost)
    version = facts.version.split(" ")[0]
    try:
        pools = http_clients(broker)
        api = Management(pools.endpoint, client=pools.management)
        policies, operators = api.policies(vhost), api.operator_policies(vhost)
    except SealedError as error:
        return PoliciesPage(problem=str(error))
    except BrokerError as error:
        return PoliciesPage(
            problem=error.sentence if facts.sees_all_vhosts else f"{broker.name} does not report it at the moment."
        )
    return PoliciesPage(
        in_force(things, policies, vhost, version), in_force(things, operators, vhost, version), things, version
    )


def _things(facts: BrokerFacts, vhost: str) -> tuple[PolicyTarget, ...]:
    """Return the queues and exchanges of a vhost as of the last poll."""
    if facts.snapshot is None:
        return ()
    things = [
        PolicyTarget(queue.name, "queue", msgspec.json.decode(queue.detail, type=QueueDetail).type)
        for queue in facts.snapshot.table(Kind.QUEUE).objects
        if queue.vhost == vhost
    ]
    exchanges = [exchange.name for exchange in facts.snapshot.table(Kind.EXCHANGE).objects if exchange.vhost == vhost]
    things += [PolicyTarget(name, "exchange") for name in exchanges if name]
    return tuple(things)


def _text(value: Any) -> str:
    return "none" if value is None else value_text(value)
