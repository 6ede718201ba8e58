"""Finds the queues that could lose messages because a policy change lowers their limits."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.copies import is_own_policy
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, UNREACHABLE_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.policy import (
    does_pattern_match_name,
    find_matching_policy,
    get_effective_value,
    merge_policy_definitions,
)
from brokers.rabbitmq.versions import parse_version_numbers

# This key isn't numeric, but disabling it acts like a limit of 0, because the queue drops its pending dead letters.
AT_LEAST_ONCE: Final = "dead-letter-strategy"
# Message TTL isn't listed, because a new TTL applies only to messages that arrive later (measured).
_LIMITS: Final = {
    "classic": ("max-length", "max-length-bytes", "expires"),
    "quorum": ("max-length", "max-length-bytes", "expires", AT_LEAST_ONCE, DELIVERY_LIMIT),
    "stream": ("max-length-bytes", "max-age"),
}
RELEVANT_KEYS: Final = frozenset(
    {"overflow", "dead-letter-exchange", *(key for keys in _LIMITS.values() for key in keys)}
)
_COMMON_KEYS: Final = frozenset(
    {"max-length", "max-length-bytes", "expires", "overflow", "message-ttl", "dead-letter-exchange"}
    | {"dead-letter-routing-key", "alternate-exchange", "federation-upstream", "federation-upstream-set"}
)
# The keys that each queue type supports in every version. RabbitMQ ignores a policy that has an unsupported key.
SUPPORTED_KEYS: Final = {
    "classic": _COMMON_KEYS | {"ha-mode", "ha-params", "ha-sync-mode", "queue-mode"},
    "quorum": _COMMON_KEYS | {"delivery-limit", "dead-letter-strategy"},
    "stream": frozenset({"max-age", "max-length-bytes"}),
}
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "D": 86_400, "M": 30 * 86_400, "Y": 365 * 86_400}

# (is an operator policy, policy name)
PolicyKey = tuple[bool, str]


@dataclass(frozen=True, slots=True)
class PolicyEdit:
    """A change that creates or replaces a policy. If `policy` is None, the change is a deletion."""

    key: PolicyKey
    policy: Policy | None


def find_limits_lowered_by_edits(
    vhost: str,
    queues: Collection[Mapping[str, Any]],
    policies: Mapping[PolicyKey, Policy],
    edits: Sequence[PolicyEdit],
    version: str,
) -> dict[str, dict[str, float]]:
    """Return the limits that policy edits would lower on each queue, directly or once Warren's copies follow them."""
    lowered = _find_lowered_limits(vhost, queues, policies, edits, version)
    originals = {key: policy for key, policy in policies.items() if not _is_own(policy)}
    if len(originals) == len(policies):
        return lowered
    followed = [edit for edit in edits if edit.policy is None or not _is_own(edit.policy)]
    for name, limits in _find_lowered_limits(vhost, queues, originals, followed, version).items():
        direct = lowered.setdefault(name, {})
        for key, value in limits.items():
            direct[key] = min(value, direct.get(key, math.inf))
    return lowered


def _is_own(policy: Policy) -> bool:
    return is_own_policy(policy.name, policy.pattern)


def _removes_limit(policy: Policy) -> bool:
    return _is_own(policy) or policy.keys.get(DELIVERY_LIMIT) in (-1, UNREACHABLE_LIMIT)


def _find_lowered_limits(
    vhost: str,
    queues: Iterable[Mapping[str, Any]],
    policies: Mapping[PolicyKey, Policy],
    edits: Sequence[PolicyEdit],
    version: str,
) -> dict[str, dict[str, float]]:
    """Return the limits, such as `max-length`, that a series of policy edits would lower on each queue.

    A limit is reported even if a later edit raises it again, because each edit takes effect immediately and can drop
    messages. If several policies with the same priority match a queue, the lowest of their limits is used.
    """
    by_name = {queue["name"]: queue for queue in queues}

    def find_matching_queues(policy: Policy | None, names: Iterable[str]) -> set[str]:
        if policy is None:
            return set()
        candidates = (name for name in names if does_pattern_match_name(policy.pattern, name))
        return {
            name
            for name in candidates
            if find_matching_policy([policy], vhost, name, by_name[name].get("type"), version=version)
        }

    # One policy at a time, so that each pattern is compiled once.
    new_matches = [find_matching_queues(edit.policy, by_name) for edit in edits]
    touched = set[str]().union(*new_matches, *(find_matching_queues(policies.get(edit.key), by_name) for edit in edits))
    candidates: dict[str, dict[PolicyKey, Policy]] = {name: {} for name in touched}
    holders: dict[PolicyKey, set[str]] = {
        key: find_matching_queues(policy, touched) for key, policy in policies.items()
    }
    for key, names in holders.items():
        for name in names:
            candidates[name][key] = policies[key]
    before = {name: _compute_possible_limits(by_name[name], candidates[name], version) for name in touched}
    # A lower delivery limit drops nothing by itself. It counts only if a policy has let the counts rise.
    unlimited = {name for name in touched if any(map(_removes_limit, candidates[name].values()))}
    tightened: dict[str, dict[str, float]] = defaultdict(dict)
    for edit, names in zip(edits, new_matches, strict=True):
        for name in sorted(names | holders.get(edit.key, set())):
            candidates[name].pop(edit.key, None)
            if edit.policy is not None and name in names:
                candidates[name][edit.key] = edit.policy
            for limit, values in _compute_possible_limits(by_name[name], candidates[name], version).items():
                is_relevant = limit != DELIVERY_LIMIT or name in unlimited
                if is_relevant and values != before[name][limit] and min(values) < max(before[name][limit]):
                    tightened[name][limit] = min(*values, tightened[name].get(limit, math.inf))
        holders[edit.key] = names
    return dict(tightened)


def _compute_possible_limits(
    queue: Mapping[str, Any], candidates: Mapping[PolicyKey, Policy], version: str
) -> dict[str, set[float]]:
    """Return each limit's possible values. There are several if Warren can't tell which policy RabbitMQ would apply."""
    kind, arguments = queue.get("type") or "classic", queue.get("arguments") or {}
    possible: dict[str, set[float]] = {key: set() for key in _LIMITS.get(kind, _LIMITS["classic"])}
    for policy, operator in product(
        *(_list_possible_policy_definitions(candidates, kind, operator=flag) for flag in (False, True))
    ):
        definition = merge_policy_definitions(policy, operator)
        # A classic queue is truncated to a new limit regardless of its overflow setting (measured).
        keeps = (
            kind == "quorum"
            and get_effective_value("overflow", arguments, definition, kind, version) == "reject-publish"
        )
        for key, limits in possible.items():
            value = get_effective_value(key, arguments, definition, kind, version)
            if key == AT_LEAST_ONCE:
                has_exchange = (
                    get_effective_value("dead-letter-exchange", arguments, definition, kind, version) is not None
                )
                limits.add(math.inf if keeps and has_exchange and value == "at-least-once" else 0)
            elif key == DELIVERY_LIMIT:
                limits.add(_parse_delivery_limit(value, version))
            else:
                limits.add(math.inf if keeps and key != "expires" else _parse_limit(value))
    return possible


def _list_possible_policy_definitions(
    candidates: Mapping[PolicyKey, Policy], kind: str, *, operator: bool
) -> list[dict[str, Any]]:
    """Return the definitions of the policies that RabbitMQ might apply to a queue.

    This is normally just the highest-priority policy. However, RabbitMQ skips a policy if the queue type doesn't
    support one of its keys, so lower-priority policies are included when support is uncertain.
    """
    policies = [policy for (is_operator, _), policy in candidates.items() if is_operator == operator]
    certain = [policy.priority for policy in policies if policy.keys.keys() <= SUPPORTED_KEYS.get(kind, frozenset())]
    if not certain:
        return [*(policy.keys for policy in policies), {}]
    return [policy.keys for policy in policies if policy.priority >= max(certain)]


def _parse_delivery_limit(value: Any, version: str) -> float:
    if value is None and parse_version_numbers(version) >= (4, 0):
        return 20
    return math.inf if is_delivery_limit_disabled(value) else _parse_limit(value)


def _parse_limit(value: Any) -> float:
    """Convert a queue limit to a number. An age such as `7D` is converted to seconds.

    Return infinity (no limit) if the value is missing or invalid, because RabbitMQ would never apply it.
    """
    if isinstance(value, str) and (age := re.fullmatch(r"(\d{1,18})([YMDhms])", value)):
        return int(age[1]) * _SECONDS[age[2]]
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else math.inf
