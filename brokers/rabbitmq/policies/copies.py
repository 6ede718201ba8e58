"""Recognizes the policies that remove a queue's delivery limit, and finds the source of one that is a copy."""

import hashlib
import re
from collections.abc import Iterable
from typing import Any, Final

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import LIMIT_POLICY_PREFIX, is_limit_policy, is_temporary_policy

_MAX_NAME_BYTES: Final = 255


def build_limit_policy_name(queue: str) -> str:
    name = f"{LIMIT_POLICY_PREFIX}{queue}"
    if len(name.encode()) > _MAX_NAME_BYTES or not name.isprintable() or name != name.strip():
        return f"{LIMIT_POLICY_PREFIX}{hashlib.sha256(queue.encode()).hexdigest()[:16]}"
    return name


def parse_single_queue(pattern: str) -> str:
    """Return the queue's name from a pattern that Warren built, or "" for any other pattern."""
    queue = re.sub(r"\\(.)", r"\1", pattern[1:-1], flags=re.DOTALL)
    return queue if pattern == f"^{re.escape(queue)}$" else ""


def is_permanent_policy(name: str, pattern: str) -> bool:
    """An operator's own policy can have the same prefix, so the name must also fit the pattern."""
    queue = parse_single_queue(pattern) if is_limit_policy(name) else ""
    return bool(queue) and name == build_limit_policy_name(queue)


def is_own_policy(name: str, pattern: str) -> bool:
    return is_temporary_policy(name) or is_permanent_policy(name, pattern)


def get_copied_settings(policy: Policy | None) -> dict[str, Any]:
    return {key: value for key, value in policy.keys.items() if key != DELIVERY_LIMIT} if policy else {}


def list_changed_keys(copy: Policy, source: Policy | None) -> list[str]:
    old = get_copied_settings(copy)
    new = get_copied_settings(source)
    return sorted(key for key in old | new if old.get(key) != new.get(key))


def predict_sources(policies: Iterable[Policy], copy: Policy, former_source: str = "") -> list[Policy]:
    """Return the policy that would apply without the copy, if any. RabbitMQ can't report it while the copy applies.

    RabbitMQ may pick any of several policies with the same priority. Unless the copy came from one of them, all are
    returned.
    """
    queue = parse_single_queue(copy.pattern)
    originals = [policy for policy in policies if not is_own_policy(policy.name, policy.pattern)]
    matching = [policy for policy in originals if find_matching_policy([policy], copy.vhost, queue, "quorum")]
    priority = max((policy.priority for policy in matching), default=0)
    tied = sorted((policy for policy in matching if policy.priority == priority), key=lambda policy: policy.name)
    named = [policy for policy in tied if policy.name == former_source]
    equal = [policy for policy in tied if not list_changed_keys(copy, policy)]
    return named or equal[:1] or tied
