"""Determines which policies apply to a queue, ignoring Warren's own temporary policies.

After a policy change, a queue's statistics keep the old policy and limits for several seconds. This module therefore
predicts them from the vhost's policies. Before reading a quorum queue, use `apply_reported_policy` instead.
"""

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.policy import find_matching_policy, merge_policy_definitions

# The name prefix of Warren's guard policies. A random suffix follows.
GUARD_NAME = "warren-look-"
# The name prefix of the permanent policies that remove one queue's delivery limit. They count like any other policy.
LIMIT_POLICY_PREFIX = "no-delivery-limit-"


def is_temporary_policy(policy: str | None) -> bool:
    """Return whether a policy is one that Warren created temporarily to read a queue."""
    return policy is not None and policy.startswith(GUARD_NAME)


def is_limit_policy(policy: str | None) -> bool:
    return policy is not None and policy.startswith(LIMIT_POLICY_PREFIX)


@dataclass(frozen=True, slots=True)
class VhostPolicies:
    """The policies and operator policies of one vhost. `version` is the RabbitMQ version, if known."""

    policies: tuple[Policy, ...]
    operator_policies: tuple[Policy, ...]
    version: str = ""

    @classmethod
    def fetch(cls, management: Management, vhost: str, version: str) -> VhostPolicies:
        """Fetch a vhost's policies and operator policies. Raises BrokerError."""
        return cls(
            tuple(policy for policy in management.list_policies(vhost) if not is_temporary_policy(policy.name)),
            tuple(management.list_operator_policies(vhost)),
            version,
        )

    def find_policy(self, queue: Queue) -> Policy | None:
        return self._pick_effective_policy(self.policies, queue, queue.policy)

    def find_operator_policy(self, queue: Queue) -> Policy | None:
        return self._pick_effective_policy(self.operator_policies, queue, queue.operator_policy)

    def apply_to_queue(self, queue: Queue) -> Queue:
        """Return a copy of the queue with its current policies and effective definition."""
        policy = self.find_policy(queue)
        operator = self.find_operator_policy(queue)
        return msgspec.structs.replace(
            queue,
            policy=policy.name if policy else None,
            operator_policy=operator.name if operator else None,
            effective_policy_definition=merge_policy_definitions(
                policy.keys if policy else {}, operator.keys if operator else {}
            ),
        )

    def get_policy(self, name: str | None) -> Policy | None:
        return next((policy for policy in self.policies if policy.name == name), None)

    def apply_reported_policy(self, queue: Queue, applied: Queue) -> Queue:
        """Return a copy of the queue with the result of `fetch_applied_policy`. Only what that lacks is predicted."""
        operator_name = applied.operator_policy
        definition = applied.effective_policy
        if definition is None:
            policy = self.get_policy(applied.policy)
            operator = self.find_operator_policy(queue)
            operator_name = operator.name if operator else None
            definition = merge_policy_definitions(policy.keys if policy else {}, operator.keys if operator else {})
        limit = applied.delivery_limit
        if limit is None and (queue.policy, queue.effective_policy) == (applied.policy, definition):
            limit = queue.delivery_limit
        return msgspec.structs.replace(
            queue,
            policy=applied.policy or None,
            operator_policy=operator_name,
            effective_policy_definition=definition,
            delivery_limit=limit,
        )

    def _pick_effective_policy(self, policies: Iterable[Policy], queue: Queue, reported: str | None) -> Policy | None:
        """Return the policy that applies to a queue.

        `reported` is the name of the queue's policy according to the broker. That name may be outdated, so it is used
        only if several matching policies share the highest priority, or if no policy matches.
        """
        named = tuple(policy for policy in policies if policy.name == reported)
        best = self._find_matching_policy(policies, queue)
        if best is None or not named:
            return best or next(iter(named), None)
        again = self._find_matching_policy(named, queue)
        return again if again is not None and again.priority == best.priority else best

    def _find_matching_policy(self, policies: Iterable[Policy], queue: Queue) -> Policy | None:
        return find_matching_policy(policies, queue.vhost, queue.name, queue.type, version=self.version)
