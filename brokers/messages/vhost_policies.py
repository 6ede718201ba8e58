"""The policies of a vhost as they are now, without the guards that Warren sets while it reads a queue.

The management API goes on telling a queue's old policy for some seconds after a change, its limits included. So whoever
decides by them reads the policies themselves.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from brokers.rabbitmq.management import Management
from brokers.rabbitmq.policy import matching, merged
from brokers.rabbitmq.structs import Policy, Queue

# Warren's own policies are named so, with something random behind it.
GUARD_NAME = "warren-look-"


def is_guard(policy: str | None) -> bool:
    """Tell whether a policy of this name is one that Warren has set to protect letters."""
    return policy is not None and policy.startswith(GUARD_NAME)


@dataclass(frozen=True, slots=True)
class VhostPolicies:
    """Policies and operator policies of one vhost. `version` is the broker's, "" where unknown."""

    policies: tuple[Policy, ...]
    operator_policies: tuple[Policy, ...]
    version: str = ""

    @classmethod
    def read(cls, management: Management, vhost: str, version: str) -> VhostPolicies:
        """Ask the broker: two calls. Raises BrokerError."""
        return cls(
            tuple(policy for policy in management.policies(vhost) if not is_guard(policy.name)),
            tuple(management.operator_policies(vhost)),
            version,
        )

    def of(self, queue: Queue) -> Policy | None:
        """Return the policy that a queue has."""
        return self._holds(self.policies, queue, queue.policy)

    def applied(self, queue: Queue) -> Queue:
        """Return a queue as the broker told it, with the policies that it has now."""
        policy, operator = self.of(queue), self._holds(self.operator_policies, queue, queue.operator_policy)
        return msgspec.structs.replace(
            queue,
            policy=policy.name if policy else None,
            operator_policy=operator.name if operator else None,
            effective_policy_definition=merged(policy.keys if policy else {}, operator.keys if operator else {}),
        )

    def _holds(self, policies: Iterable[Policy], queue: Queue, reported: str | None) -> Policy | None:
        """Return the one of some policies that holds. `reported`: the name that the broker tells, perhaps an old one.

        Of several with the same priority any can hold, and some patterns only the broker understands: it is believed.
        """
        named = tuple(policy for policy in policies if policy.name == reported)
        best = self._matching(policies, queue)
        if best is None or not named:
            return best or next(iter(named), None)
        again = self._matching(named, queue)
        return again if again is not None and again.priority == best.priority else best

    def _matching(self, policies: Iterable[Policy], queue: Queue) -> Policy | None:
        return matching(policies, queue.vhost, queue.name, queue.type, version=self.version)
