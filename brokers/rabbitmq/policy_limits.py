"""Which queues get tighter limits when policies change, so that RabbitMQ drops messages. Pure."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from brokers.rabbitmq.policy import in_effect, matching, merged, pattern_matches
from brokers.rabbitmq.structs import Policy

# Not a number, but like a limit of 0 once it is off: the dead letters that the queue still holds are then dropped.
AT_LEAST_ONCE: Final = "dead-letter-strategy"
# A new message TTL is not among these: it applies only to messages that arrive later [measured].
_LIMITS: Final = {
    "classic": ("max-length", "max-length-bytes", "expires"),
    "quorum": ("max-length", "max-length-bytes", "expires", AT_LEAST_ONCE),
    "stream": ("max-length-bytes", "max-age"),
}
RELEVANT_KEYS: Final = frozenset(
    {"overflow", "dead-letter-exchange", *(key for keys in _LIMITS.values() for key in keys)}
)
_COMMON_KEYS: Final = frozenset(
    {"max-length", "max-length-bytes", "expires", "overflow", "message-ttl", "dead-letter-exchange"}
    | {"dead-letter-routing-key", "alternate-exchange", "federation-upstream", "federation-upstream-set"}
)
# RabbitMQ ignores a policy that has a key which a queue's type doesn't support. These are supported in every version.
SUPPORTED_KEYS: Final = {
    "classic": _COMMON_KEYS | {"ha-mode", "ha-params", "ha-sync-mode", "queue-mode"},
    "quorum": _COMMON_KEYS | {"delivery-limit", "dead-letter-strategy"},
    "stream": frozenset({"max-age", "max-length-bytes"}),
}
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
    by_name = {queue["name"]: queue for queue in queues}

    def matched(policy: Policy | None, names: Iterable[str]) -> set[str]:
        if policy is None:
            return set()
        candidates = (name for name in names if pattern_matches(policy.pattern, name))
        return {
            name for name in candidates if matching([policy], vhost, name, by_name[name].get("type"), version=version)
        }

    # One policy at a time, so that each pattern is compiled once.
    new_matches = [matched(edit.policy, by_name) for edit in edits]
    touched = set[str]().union(*new_matches, *(matched(policies.get(edit.key), by_name) for edit in edits))
    candidates: dict[str, dict[PolicyKey, Policy]] = {name: {} for name in touched}
    holders: dict[PolicyKey, set[str]] = {key: matched(policy, touched) for key, policy in policies.items()}
    for key, names in holders.items():
        for name in names:
            candidates[name][key] = policies[key]
    before = {name: _possible_limits(by_name[name], candidates[name], version) for name in touched}
    tightened: dict[str, dict[str, float]] = defaultdict(dict)
    for edit, names in zip(edits, new_matches, strict=True):
        for name in sorted(names | holders.get(edit.key, set())):
            candidates[name].pop(edit.key, None)
            if edit.policy is not None and name in names:
                candidates[name][edit.key] = edit.policy
            for limit, values in _possible_limits(by_name[name], candidates[name], version).items():
                if values != before[name][limit] and min(values) < max(before[name][limit]):
                    tightened[name][limit] = min(*values, tightened[name].get(limit, math.inf))
        holders[edit.key] = names
    return dict(tightened)


def _possible_limits(
    queue: Mapping[str, Any], candidates: Mapping[PolicyKey, Policy], version: str
) -> dict[str, set[float]]:
    """Return the values that each limit can have under the policies that match a queue."""
    kind, arguments = queue.get("type") or "classic", queue.get("arguments") or {}
    possible: dict[str, set[float]] = {key: set() for key in _LIMITS.get(kind, _LIMITS["classic"])}
    for policy, operator in product(*(_winners(candidates, kind, operator=flag) for flag in (False, True))):
        definition = merged(policy, operator)
        # A classic queue is cut to length whatever its overflow setting is [measured].
        keeps = kind == "quorum" and in_effect("overflow", arguments, definition, kind, version) == "reject-publish"
        for key, limits in possible.items():
            value = in_effect(key, arguments, definition, kind, version)
            if key == AT_LEAST_ONCE:
                has_exchange = in_effect("dead-letter-exchange", arguments, definition, kind, version) is not None
                limits.add(math.inf if keeps and has_exchange and value == "at-least-once" else 0)
            else:
                limits.add(math.inf if keeps and key != "expires" else _number(value))
    return possible


def _winners(candidates: Mapping[PolicyKey, Policy], kind: str, *, operator: bool) -> list[dict[str, Any]]:
    """Return the definitions that may apply. A policy with a key that the queue type may not support hides no other."""
    policies = [policy for (is_operator, _), policy in candidates.items() if is_operator == operator]
    certain = [policy.priority for policy in policies if policy.keys.keys() <= SUPPORTED_KEYS.get(kind, frozenset())]
    if not certain:
        return [*(policy.keys for policy in policies), {}]
    return [policy.keys for policy in policies if policy.priority >= max(certain)]


def _number(value: Any) -> float:
    """Return a limit, with an age such as `7D` in seconds. RabbitMQ rejects other values, so they limit nothing."""
    if isinstance(value, str) and (age := re.fullmatch(r"(\d{1,18})([YMDhms])", value)):
        return int(age[1]) * _SECONDS[age[2]]
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else math.inf
