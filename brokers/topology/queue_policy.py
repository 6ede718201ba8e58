"""Builds a policy that applies to a single queue."""

import re
from collections.abc import Collection, Mapping
from typing import Any

from brokers.rabbitmq.policies.derived import derive_definition
from brokers.rabbitmq.policies.policy import does_pattern_match_name
from brokers.topology.reading import Topology


def build_queue_policy(
    topology: Topology, queue: str, purpose: str, changes: Mapping[str, Any], *, replaceable: Collection[str] = ()
) -> dict[str, Any]:
    """Build a policy that adds settings to a single queue. Raises PolicyConflictError, see `derive_definition`."""
    policies = topology.permanent_policies
    current = policies.find_policy(topology.queues[queue])
    priorities = [policy.priority for policy in policies.policies if does_pattern_match_name(policy.pattern, queue)]
    return {
        "name": f"{purpose} {queue}",
        "pattern": f"^{re.escape(queue)}$",
        "apply_to": "queues",
        "priority": max(priorities, default=-1) + 1,
        "definition": derive_definition(current.keys if current else {}, changes, replaceable=replaceable),
    }
