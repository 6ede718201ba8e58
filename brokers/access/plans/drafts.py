"""A plan from edits and a broker's state: its steps, what they mean, and a fingerprint. Pure."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from brokers.access.plans.edits import Edit, EditError
from brokers.access.plans.effects import Effect, Objects, deleted_in, effects
from brokers.access.plans.goal import goal_of
from brokers.access.plans.steps import PlannedChange, clears_others, losing_others, steps
from brokers.access.plans.warnings import OwnUsers, PlanWarning, warnings
from brokers.access.records import Key, RecordKind, Records, Value
from brokers.access.state import AccessState
from brokers.rabbitmq.errors import quoted
from brokers.rabbitmq.permissions.findings import PERMISSIONS, AccessFinding, findings, opens_everything
from brokers.rabbitmq.permissions.model import Access, PermissionRow, TopicRow, User

# Expressions that change are held against all names of their vhosts; with more pairs, findings are not looked for.
_MOST_FOR_FINDINGS = 200_000
Temporary = Mapping[str, Objects]

_NOTHING = dict.fromkeys(PERMISSIONS, "")


class ConnectionsAtRisk(msgspec.Struct, frozen=True, omit_defaults=True):
    """Open connections of a user to a vhost that a plan may break, and why."""

    user: str
    vhost: str
    count: int
    why: str
    names: tuple[str, ...] = ()


class Preview(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a plan means, as it is stored. `unseen` says why connections are not known, `solved` names findings.

    `effects` are the first of `effects_total`. `deleted` has a digest of what each vhost holds that is deleted.
    """

    effects: tuple[Effect, ...] = ()
    warnings: tuple[PlanWarning, ...] = ()
    connections: tuple[ConnectionsAtRisk, ...] = ()
    unseen: str = ""
    solved: tuple[str, ...] = ()
    effects_total: int = 0
    deleted: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class Draft:
    """A plan that is not stored yet."""

    steps: tuple[PlannedChange, ...]
    preview: Preview
    fingerprint: str


def draft_of(
    state: AccessState, edits: tuple[Edit, ...], watching: str, temporary: Callable[[Collection[str]], Temporary]
) -> Draft:
    """Return what edits would do. Raises EditError where one can't be done, and where nothing would change.

    `temporary(vhosts)` returns what definitions leave out, by vhost.
    """
    after, planned = _steps(state, edits)
    kinds = {RecordKind.PERMISSIONS, RecordKind.VHOST}
    more = temporary({step.key.vhost for step in planned if step.key.kind in kinds})
    deleted = deleted_in(planned, state.access, more)
    warned = warnings(planned, after, state.access, OwnUsers(watching, state.acting), deleted)
    solved, new = _findings(state.access, state.records, after, planned)
    digests = deleted_digests(planned, state.access)
    preview = Preview(tuple(effects(planned, state.access, more)), (*warned, *new), solved=solved, deleted=digests)
    return Draft(tuple(planned), preview, _fingerprint(state, planned, warned))


def fingerprint(state: AccessState, edits: tuple[Edit, ...], watching: str) -> str:
    """Return the fingerprint of the plan that `draft_of` makes, without working out the rest. Raises EditError."""
    after, planned = _steps(state, edits)
    deleted = deleted_in(planned, state.access, {})
    warned = warnings(planned, after, state.access, OwnUsers(watching, state.acting), deleted)
    return _fingerprint(state, planned, warned)


def deleted_digests(steps: Iterable[PlannedChange], access: Access) -> dict[str, str]:
    """Return a digest of what each vhost holds that the steps delete, without temporary queues, which come and go."""
    deleted = deleted_in(steps, access, {})
    return {vhost: hashlib.sha256(msgspec.json.encode(objects)).hexdigest() for vhost, objects in deleted.items()}


def _steps(state: AccessState, edits: tuple[Edit, ...]) -> tuple[Records, Sequence[PlannedChange]]:
    """Return the records as the edits want them, and the steps to there."""
    goal = goal_of(state.records, edits, state.access, state.acting)
    planned = steps(state.records, goal, state.acting)
    if not planned:
        raise EditError("Nothing would change: the broker already has these settings.")
    if (key := losing_others(planned, goal.records)) is not None:
        raise EditError(clears_others(key.user, key.vhost))
    if len(planned) > 1 and any(step.password and step.key.user == state.acting for step in planned):
        # Nothing could be done after it.
        raise EditError(f"Warren signs in as {quoted(state.acting)}. Change that user's password in a separate plan.")
    return goal.records, planned


def _fingerprint(state: AccessState, planned: Sequence[PlannedChange], warned: Iterable[PlanWarning]) -> str:
    """Return a digest of what a person agrees to: values before and after, kinds of warnings, what is deleted."""
    # Temporary queues come and go: they make no plan stale.
    deleted = deleted_in(planned, state.access, {})
    agreed: list[Any] = [[step.change, step.password, step.follows] for step in planned]
    codes = [warning.code for warning in warned]
    text = msgspec.json.encode([agreed, codes, sorted(deleted.items())], order="deterministic")
    return hashlib.sha256(text).hexdigest()


def _findings(
    access: Access, before: Records, after: Records, planned: Sequence[PlannedChange]
) -> tuple[tuple[str, ...], tuple[PlanWarning, ...]]:
    """Return the sentences of findings that a plan solves, and warnings of those that it brings."""
    rows = {(step.key.user, step.key.vhost) for step in planned if step.key.kind is RecordKind.PERMISSIONS}
    names = Counter(vhost for vhost, _ in access.exchanges)
    names.update({vhost: len(queues) for vhost, queues in access.queues.items()})
    if sum(names[vhost] for _, vhost in rows) > _MOST_FOR_FINDINGS:
        return (), ()
    users = {step.key.user for step in planned if step.key.user}
    old = {_about(finding): finding for finding in findings(_only(access, before, users, rows))}
    new = {_about(finding): finding for finding in findings(_only(access, after, users, rows))}
    solved = tuple(finding.says for about, finding in old.items() if about not in new)
    # One that was there before and says something else now has grown, or is solved in part.
    brought = (finding for about, finding in new.items() if finding != old.get(about))
    return solved, tuple(PlanWarning(finding.code, finding.severity, finding.says) for finding in brought)


def _about(finding: AccessFinding) -> tuple[str, ...]:
    return finding.code, finding.user, finding.vhost, finding.permission, finding.expression


def _only(access: Access, records: Records, users: set[str], changed: Set[tuple[str, str]]) -> Access:
    """Return the access of some users, by these records. Of rows that don't change, only what counts together."""

    def row_of(key: Key, value: Value) -> PermissionRow:
        counts = (key.user, key.vhost) in changed or opens_everything(value)
        return PermissionRow(key.user, key.vhost, **(value if counts else _NOTHING))

    # Administrators are counted together.
    relevant = {
        key: value
        for key, value in records.items()
        if key.user in users or (key.kind is RecordKind.USER and "administrator" in value["tags"])
    }
    topics: dict[tuple[str, str], tuple[TopicRow, ...]] = {}
    for key, value in relevant.items():
        if key.kind is RecordKind.TOPIC_PERMISSIONS:
            row = TopicRow(key.user, key.vhost, key.exchange, value["write"], value["read"])
            topics[key.user, key.vhost] = (*topics.get((key.user, key.vhost), ()), row)
    return replace(
        access,
        users={
            key.user: User(key.user, tuple(value["tags"]))
            for key, value in relevant.items()
            if key.kind is RecordKind.USER
        },
        vhosts=frozenset(key.vhost for key in records if key.kind is RecordKind.VHOST),
        rows={
            (key.user, key.vhost): row_of(key, value)
            for key, value in relevant.items()
            if key.kind is RecordKind.PERMISSIONS
        },
        topics=topics,
    )
