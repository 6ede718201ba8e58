"""Which queues get tighter limits when policies change, so that RabbitMQ drops messages. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from brokers.rabbitmq.policy import in_effect, matching, merged
from brokers.rabbitmq.structs import Policy

# A new message TTL is not among these: it applies only to messages that arrive later [measured].
_LIMITS: Final = {
    "classic": ("max-length", "max-length-bytes", "expires"),
    "quorum": ("max-length", "max-length-bytes", "expires"),
    "stream": ("max-length-bytes", "max-age"),
}
RELEVANT_KEYS: Final = frozenset({"overflow", *(key for keys in _LIMITS.values() for key in keys)})
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "D": 86_400, "M": 30 * 86_400, "Y": 365 * 86_400}

# Whether it is an operator policy, and its name.
PolicyKey = tuple[bool, str]


@dataclass(frozen=True, slots=True)
class PolicyEdit:
    """A policy that is set, or deleted if `policy` is None."""

    key: PolicyKey
    policy: Policy | None


def tightened_limits(
    vhost: str,
    queues: Iterable[Mapping[str, Any]],
    policies: Mapping[PolicyKey, Policy],
    edits: Sequence[PolicyEdit],
    version: str,
) -> dict[str, dict[str, float]]:
    """Return the limits that become tighter, by queue name. `queues` are records of the management API.

    Each edit takes effect at once, so a limit counts even if a later edit lifts it again. RabbitMQ doesn't define
    which of several policies with the same priority applies, so the worst case counts.
    """
    tightened: dict[str, dict[str, float]] = {}
    for queue in queues:
        for key, limit in _tightened(vhost, queue, policies, edits, version):
            limits = tightened.setdefault(queue["name"], {})
            limits[key] = min(limit, limits.get(key, math.inf))
    return tightened


def _tightened(
    vhost: str,
    queue: Mapping[str, Any],
    policies: Mapping[PolicyKey, Policy],
    edits: Sequence[PolicyEdit],
    version: str,
) -> Iterator[tuple[str, float]]:
    def matches(policy: Policy | None) -> bool:
        return policy is not None and bool(matching([policy], vhost, queue["name"], queue.get("type"), version=version))

    if not any(matches(edit.policy) or matches(policies.get(edit.key)) for edit in edits):
        return
    candidates = {key: policy for key, policy in policies.items() if matches(policy)}
    before = _possible_limits(queue, candidates, version)
    for edit in edits:
        old = candidates.pop(edit.key, None)
        if edit.policy is not None and matches(edit.policy):
            candidates[edit.key] = edit.policy
        elif old is None:
            continue
        after = _possible_limits(queue, candidates, version)
        for key, limits in after.items():
            if limits != before[key] and min(limits) < max(before[key]):
                yield key, min(limits)


def _possible_limits(
    queue: Mapping[str, Any], candidates: Mapping[PolicyKey, Policy], version: str
) -> dict[str, set[float]]:
    """Return the values that each limit can have under the policies that match a queue."""
    kind, arguments = queue.get("type") or "classic", queue.get("arguments") or {}
    possible: dict[str, set[float]] = {key: set() for key in _LIMITS.get(kind, _LIMITS["classic"])}
    for policy, operator in product(_winners(candidates, operator=False), _winners(candidates, operator=True)):
        definition = merged(policy, operator)
        # A classic queue is cut to length whatever its overflow setting is [measured].
        keeps = kind == "quorum" and in_effect("overflow", arguments, definition, kind, version) == "reject-publish"
        for key, limits in possible.items():
            value = in_effect(key, arguments, definition, kind, version)
            limits.add(math.inf if keeps and key != "expires" else _number(value))
    return possible


def _winners(candidates: Mapping[PolicyKey, Policy], *, operator: bool) -> list[dict[str, Any]]:
    policies = [policy for (is_operator, _), policy in candidates.items() if is_operator == operator]
    highest = max((policy.priority for policy in policies), default=0)
    return [policy.keys for policy in policies if policy.priority == highest] or [{}]


def _number(value: Any) -> float:
    """Return a limit, with an age such as `7D` in seconds. RabbitMQ rejects other values, so they limit nothing."""
    if isinstance(value, str) and (age := re.fullmatch(r"(\d{1,18})([YMDhms])", value)):
        return int(age[1]) * _SECONDS[age[2]]
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else math.inf
