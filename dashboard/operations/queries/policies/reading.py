"""Fetches a broker's policies and lists the queues and exchanges that the policies can match."""

import re
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.structs import Exchange, Policy, Queue
from brokers.rabbitmq.policies.change import PolicyTarget
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import is_temporary_policy
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.operations.queries.queue_counter import QueueCounter


@dataclass(frozen=True)
class Policies:
    """The policies of one vhost, or of all visible vhosts. `problem` is the error message if the request failed."""

    facts: VisibleBrokerState
    vhost: str
    regular: tuple[Policy, ...] = ()
    operator: tuple[Policy, ...] = ()
    problem: str = ""
    # The selected vhost's queues and exchanges, if they were fetched from the broker.
    live_targets: tuple[PolicyTarget, ...] | None = None

    @property
    def version(self) -> str:
        """The broker's RabbitMQ version. The queue types that a policy can match depend on it."""
        return self.facts.version.split(" ")[0]

    def list_in_vhost(self, vhost: str, *, operator: bool) -> list[Policy]:
        return [policy for policy in (self.operator if operator else self.regular) if policy.vhost == vhost]

    def find_policy(self, name: str, *, operator: bool) -> Policy | None:
        """Return the policy with this name in the selected vhost, or None."""
        return next(
            (policy for policy in self.list_in_vhost(self.vhost, operator=operator) if policy.name == name), None
        )

    @cached_property
    def targets_by_vhost(self) -> dict[str, list[PolicyTarget]]:
        """The queues and exchanges that policies can match, grouped by vhost: live, or as of the last poll.

        Only the selected vhost and vhosts that have a policy are included.
        """
        targets: dict[str, list[PolicyTarget]] = defaultdict(list)
        if self.live_targets is not None:
            targets[self.vhost] = list(self.live_targets)
            return targets
        if self.facts.snapshot is None:
            return targets
        vhosts = {self.vhost, *(policy.vhost for policy in (*self.regular, *self.operator))}
        for queue in self.facts.snapshot.table(Kind.QUEUE).objects:
            if queue.vhost in vhosts:
                queue_type = decode_queue_detail(queue.detail).type
                targets[queue.vhost].append(PolicyTarget(queue.name, "queue", queue_type))
        for exchange in self.facts.snapshot.table(Kind.EXCHANGE).objects:
            if exchange.name and exchange.vhost in vhosts:
                targets[exchange.vhost].append(PolicyTarget(exchange.name, "exchange"))
        return targets

    def list_matching_policies(self, name: str, kind: str = "queue") -> list[Policy]:
        """Return the policies in the selected vhost that match a queue or exchange, highest priority first."""
        known = (one.type for one in self.targets_by_vhost[self.vhost] if (one.name, one.kind) == (name, kind))
        queue_type = next(known, None)
        found = [
            policy
            for policy in self.regular
            if find_matching_policy([policy], self.vhost, name, queue_type, kind=kind, version=self.version)
        ]
        return sorted(found, key=lambda policy: (-policy.priority, policy.name))

    def build_draft_policy(self, name: str, kind: str) -> Policy:
        """Return a draft policy for changing the settings of a single queue or exchange.

        If the object already has a policy of its own, return that policy. Otherwise, build a new one that matches only
        this object. RabbitMQ applies just one policy per object, so the new policy copies the settings of the policy
        now in effect and gets a higher priority.
        """
        pattern = f"^{re.escape(name)}$"
        matching = self.list_matching_policies(name, kind)
        current = next((policy for policy in matching if not is_temporary_policy(policy.name)), None)
        if current is not None and current.pattern == pattern:
            return current
        return Policy(
            vhost=self.vhost,
            name=f"{name}-only" if self.find_policy(name, operator=False) else name,
            pattern=pattern,
            apply_to=f"{kind}s",
            priority=current.priority + 1 if current else 0,
            definition=current.keys if current else {},
        )


def fetch_policies(
    rights: Rights, broker: Broker, facts: VisibleBrokerState, vhost: str, *, live_targets: bool = False
) -> Policies:
    """Query the broker for the policies of a vhost, or of all vhosts if `vhost` is empty.

    With `live_targets`, also query the vhost's queues and exchanges, so that a preview includes the newest ones.
    """
    try:
        api = get_http_clients(broker).api
        responses = api.list_policies(vhost or None), api.list_operator_policies(vhost or None)
        targets = _fetch_targets(broker, vhost) if live_targets and vhost else None
    except DecryptionError as error:
        return Policies(facts, vhost, problem=str(error))
    except BrokerError as error:
        problem = error.detail if facts.sees_all_vhosts else f"The request to {broker.name} failed."
        return Policies(facts, vhost, problem=problem)
    sees = rights.build_vhost_predicate_for_role(broker.pk)
    regular, operator = (tuple(policy for policy in policies if sees(policy.vhost)) for policies in responses)
    return Policies(facts, vhost, regular, operator, live_targets=targets)


def _fetch_targets(broker: Broker, vhost: str) -> tuple[PolicyTarget, ...]:
    with QueueCounter(broker) as counter:
        queues = counter.fetch_objects(Queue, "queues", vhost)
        exchanges = counter.fetch_objects(Exchange, "exchanges", vhost)
    return (
        *(PolicyTarget(queue.name, "queue", queue.type) for queue in queues),
        *(PolicyTarget(exchange.name, "exchange") for exchange in exchanges if exchange.name),
    )
