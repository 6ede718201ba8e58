"""Previews a policy change: which queues and exchanges switch policies, and which settings change."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.policy import find_matching_policy


@dataclass(frozen=True, slots=True)
class PolicyTarget:
    """A queue or exchange that a policy can match. `kind` is `queue` or `exchange`, and `type` is the queue type."""

    name: str
    kind: str = "queue"
    type: str | None = None


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A policy key's old and new values. None means that the key is not set."""

    key: str
    before: Any
    after: Any


@dataclass(frozen=True, slots=True)
class PolicyTransition:
    """A group of queues and exchanges that a policy change affects in the same way.

    `before` and `after` name the policy that applies to the group before and after the change, or are empty if none
    applies. The two names are equal if only the policy's definition changes.
    """

    before: str
    after: str
    things: tuple[PolicyTarget, ...]
    changes: tuple[KeyChange, ...]


@dataclass(frozen=True, slots=True)
class PolicyCoverage:
    """A policy and the queues and exchanges that it matches.

    - `governed` lists the matches that actually use this policy, because no other policy outranks it.
    - `hides` names other policies that have the same priority and match some of the same objects.
    """

    policy: Policy
    matched: tuple[PolicyTarget, ...]
    governed: tuple[PolicyTarget, ...]
    hides: tuple[str, ...] = ()


def preview_policy_change(
    things: Iterable[PolicyTarget], policies: Sequence[Policy], name: str, new: Policy | None, vhost: str, version: str
) -> tuple[PolicyTransition, ...]:
    """Preview how replacing the policy `name` with `new`, or deleting it (None), would affect queues and exchanges.

    Objects that are affected in the same way are grouped, and the largest group comes first.
    """
    later = [policy for policy in policies if policy.name != name] + ([new] if new is not None else [])
    groups: dict[tuple[str, str], list[PolicyTarget]] = defaultdict(list)
    keys: dict[tuple[str, str], tuple[KeyChange, ...]] = {}
    for thing in things:
        before = find_matching_policy(policies, vhost, thing.name, thing.type, kind=thing.kind, version=version)
        after = find_matching_policy(later, vhost, thing.name, thing.type, kind=thing.kind, version=version)
        pair = before.name if before else "", after.name if after else ""
        if pair not in keys:
            keys[pair] = diff_policy_keys(before, after)
        if pair[0] != pair[1] or keys[pair]:
            groups[pair].append(thing)
    moves = [PolicyTransition(*pair, tuple(group), keys[pair]) for pair, group in groups.items()]
    return tuple(sorted(moves, key=lambda move: (-len(move.things), move.before)))


def diff_policy_keys(before: Policy | None, after: Policy | None) -> tuple[KeyChange, ...]:
    old, new = (policy.keys if policy is not None else {} for policy in (before, after))
    return tuple(
        KeyChange(key, old.get(key), new.get(key)) for key in sorted({*old, *new}) if old.get(key) != new.get(key)
    )


def find_objects_matched_by_policies(
    things: Sequence[PolicyTarget], policies: Sequence[Policy], vhost: str, version: str
) -> tuple[PolicyCoverage, ...]:
    """Return the queues and exchanges that each policy matches, starting with the highest-priority policy."""
    has = {
        thing: find_matching_policy(policies, vhost, thing.name, thing.type, kind=thing.kind, version=version)
        for thing in things
    }
    matched = {
        policy.name: tuple(
            thing
            for thing in things
            if find_matching_policy([policy], vhost, thing.name, thing.type, kind=thing.kind, version=version)
            is not None
        )
        for policy in policies
    }
    rows = []
    for policy in sorted(policies, key=lambda policy: (-policy.priority, policy.name)):
        matches = set(matched[policy.name])
        rows.append(
            PolicyCoverage(
                policy,
                matched[policy.name],
                tuple(thing for thing in things if has[thing] is policy),
                tuple(
                    other.name
                    for other in policies
                    if other is not policy
                    and other.priority == policy.priority
                    and matches.intersection(matched[other.name])
                ),
            )
        )
    return tuple(rows)
