"""What a changed policy means: which queues and exchanges it takes over, from which policy, and what changes. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.policy import matching
from brokers.rabbitmq.structs import Policy


@dataclass(frozen=True, slots=True)
class PolicyTarget:
    """A queue or exchange that policies may match. `kind` is `queue` or `exchange`, `type` that of a queue."""

    name: str
    kind: str = "queue"
    type: str | None = None


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A key that a policy sets: before and after, None where it is not set."""

    key: str
    before: Any
    after: Any


@dataclass(frozen=True, slots=True)
class Takeover:
    """Things that go from one policy to another, or keep one that changes; empty names are no policy."""

    before: str
    after: str
    things: tuple[PolicyTarget, ...]
    changes: tuple[KeyChange, ...]


@dataclass(frozen=True, slots=True)
class PolicyCoverage:
    """A policy with what it matches, and what of that has it. `hides`: others of its priority that match the same."""

    policy: Policy
    matched: tuple[PolicyTarget, ...]
    governed: tuple[PolicyTarget, ...]
    hides: tuple[str, ...] = ()


def takeovers(
    things: Iterable[PolicyTarget], policies: Sequence[Policy], name: str, new: Policy | None, vhost: str, version: str
) -> tuple[Takeover, ...]:
    """Return what changes if the policy `name` becomes `new` (None: is deleted), most things first."""
    later = [policy for policy in policies if policy.name != name] + ([new] if new is not None else [])
    groups: dict[tuple[str, str], list[PolicyTarget]] = defaultdict(list)
    keys: dict[tuple[str, str], tuple[KeyChange, ...]] = {}
    for thing in things:
        before = matching(policies, vhost, thing.name, thing.type, kind=thing.kind, version=version)
        after = matching(later, vhost, thing.name, thing.type, kind=thing.kind, version=version)
        pair = before.name if before else "", after.name if after else ""
        if pair not in keys:
            keys[pair] = changes(before, after)
        if pair[0] != pair[1] or keys[pair]:
            groups[pair].append(thing)
    moves = [Takeover(*pair, tuple(group), keys[pair]) for pair, group in groups.items()]
    return tuple(sorted(moves, key=lambda move: (-len(move.things), move.before)))


def changes(before: Policy | None, after: Policy | None) -> tuple[KeyChange, ...]:
    """Return the keys that two policies set differently."""
    old, new = (policy.keys if policy is not None else {} for policy in (before, after))
    return tuple(
        KeyChange(key, old.get(key), new.get(key)) for key in sorted({*old, *new}) if old.get(key) != new.get(key)
    )


def in_force(
    things: Sequence[PolicyTarget], policies: Sequence[Policy], vhost: str, version: str
) -> tuple[PolicyCoverage, ...]:
    """Return policies by priority, each with what it matches and what it governs."""
    has = {
        thing: matching(policies, vhost, thing.name, thing.type, kind=thing.kind, version=version) for thing in things
    }
    matched = {
        policy.name: tuple(
            thing
            for thing in things
            if matching([policy], vhost, thing.name, thing.type, kind=thing.kind, version=version) is not None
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
