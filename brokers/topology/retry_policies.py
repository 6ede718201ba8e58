"""Fits a retry setup in with a vhost's policies: builds its own policy, and checks the limits that others impose."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.management.structs import Queue
from brokers.rabbitmq.policies.derived import (
    DEAD_LETTER_KEYS,
    DELIVERY_LIMIT,
    PolicyConflictError,
    check_policy_change,
    is_delivery_limit_disabled,
)
from brokers.rabbitmq.policies.policy import find_matching_policy, get_effective_value
from brokers.topology.queue_policy import build_queue_policy
from brokers.topology.reading import Topology

# From these values on, a length limit protects the broker, and a queue doesn't reach it in normal operation.
_GENEROUS: Final = {"max-length": 100_000, "max-length-bytes": 1_000_000_000}
_UNITS: Final = {"max-length": "messages", "max-length-bytes": "bytes"}


class RetryRefusedError(Exception):
    """A retry can't be set up without harming messages or an application. The error message gives the reason."""


def build_retry_policy(
    topology: Topology, queue: Queue, keys: Mapping[str, Any], dead_letter_queue: str
) -> dict[str, Any]:
    """Build the policy that enables the retry. Raises RetryRefusedError if it would override another setting."""
    current = topology.get_effective_policy(queue)
    is_own = queue.policy == f"retry {queue.name}"
    if not is_own:
        _refuse_if_dead_letters_would_be_diverted(topology, queue, dead_letter_queue)
    # The policy for delay queues has a delivery limit only if it inherited one.
    replaceable = keys if is_own and "delayed-retry-type" in current else DEAD_LETTER_KEYS
    try:
        if DELIVERY_LIMIT in keys:
            # The lowest limit wins, so the policy would also override an argument or an operator policy.
            check_policy_change(DELIVERY_LIMIT, queue.declared_arguments.get("x-delivery-limit"), keys[DELIVERY_LIMIT])
            if is_delivery_limit_disabled(current.get(DELIVERY_LIMIT)):
                check_policy_change(DELIVERY_LIMIT, current[DELIVERY_LIMIT], keys[DELIVERY_LIMIT])
        return build_queue_policy(topology, queue.name, "retry", keys, replaceable=replaceable)
    except PolicyConflictError as error:
        raise RetryRefusedError(
            f"Delayed retry would override a setting of {queue.name} that an application may depend on: {error}. "
            "Use delay queues, or remove that setting first."
        ) from error


def _refuse_if_dead_letters_would_be_diverted(topology: Topology, queue: Queue, dead_letter_queue: str) -> None:
    routes = topology.dead_letter_routes
    # The retry replaces any delay queues.
    targets = set(routes.targets.get(queue.name, ())) - routes.waiting - {queue.name}
    if others := sorted(targets - {dead_letter_queue}):
        advice = "Enter the current dead-letter queue, or change" if len(targets) == 1 else "Change"
        raise RetryRefusedError(
            f"Policy {queue.policy} dead-letters messages from {queue.name} to {' and '.join(others)}, which would no "
            f"longer receive them. {advice} the policy first."
        )


def get_length_limits(topology: Topology, queue: Queue) -> dict[str, int]:
    """Return a queue's effective length limits by policy key."""
    policy = topology.get_effective_policy(queue)
    values = {key: get_effective_value(key, queue.declared_arguments, policy, queue.type) for key in _GENEROUS}
    return {key: value for key, value in values.items() if isinstance(value, int)}


def list_tight_limits(settings: Mapping[str, Any]) -> list[str]:
    """Return the keys of the length limits that a queue could reach in normal operation."""
    return [key for key, least in _GENEROUS.items() if settings.get(key, least) < least]


def refuse_if_policy_could_drop_messages(
    topology: Topology, vhost: str, queues: Mapping[str, Mapping[str, Any]]
) -> None:
    """Raise RetryRefusedError if a policy would make one of the new queues lose messages."""
    for name, arguments in queues.items():
        kind, wait = arguments["x-queue-type"], arguments.get("x-message-ttl")
        for policies in (topology.permanent_policies.policies, topology.operator_policies):
            policy = find_matching_policy(policies, vhost, name, kind, version=topology.version)
            if policy is None:
                continue
            limits = list_tight_limits(policy.keys)
            if "expires" in policy.keys:
                limits.append("expires")
            if get_effective_value("message-ttl", arguments, policy.keys, kind) != wait:
                limits.append("message-ttl")
            if limits:
                raise RetryRefusedError(
                    f"Policy {policy.name} would apply to {name} and could drop messages because it sets "
                    f"{' and '.join(limits)}. Narrow the policy's pattern first."
                )


def describe_length_limits(topology: Topology, queues: list[Queue]) -> list[str]:
    """Return a warning for each length limit of the queues that failed messages pass through."""
    names_by_limit = defaultdict(list)
    for queue in queues:
        for key, value in get_length_limits(topology, topology.permanent_policies.apply_to_queue(queue)).items():
            names_by_limit[f"{value:,} {_UNITS[key]}"].append(queue.name)
    return [
        f"A length limit of {limit} applies to {', '.join(names)}. If a queue is full, failed messages can be lost. "
        "Add an alert rule for its depth."
        for limit, names in names_by_limit.items()
    ]
