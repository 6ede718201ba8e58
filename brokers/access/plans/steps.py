"""The calls that turn records into others, in the order in which a broker takes them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from brokers.access.plans.goal import EVERYTHING, Goal
from brokers.access.records import Change, Key, RecordKind, Value, changes
from brokers.rabbitmq.errors import quoted


@dataclass(frozen=True, slots=True)
class PlannedChange:
    """One change of a plan. `password`: the user gets a new one; `follows`: the broker does it by itself."""

    change: Change
    password: bool = False
    follows: bool = False

    @property
    def key(self) -> Key:
        """What it changes."""
        return self.change.key


def steps(records: Mapping[Key, Value], goal: Goal, acting: str) -> list[PlannedChange]:
    """Return the steps from the current records to the goal, the ones on Warren's own user last."""
    changed = {change.key: change for change in changes(records, goal.records)}
    for user in goal.passwords:
        key = Key(RecordKind.USER, user)
        changed.setdefault(key, Change(key, records.get(key), goal.records[key]))
    planned = [_step(change, changed, goal, acting) for change in changed.values()]
    for key in changed:
        # The broker gives the user that makes a vhost everything there; that is taken back where nobody wants it.
        own = Key(RecordKind.PERMISSIONS, acting, key.vhost)
        is_user = Key(RecordKind.USER, acting) in records
        if key.kind is RecordKind.VHOST and key not in records and is_user and own not in goal.records:
            planned.append(PlannedChange(Change(own, EVERYTHING, None)))
    return sorted(planned, key=lambda step: (_phase(step, acting), _clears_all(step), step.key))


def clears_others(user: str, vhost: str) -> str:
    """Say why topic permissions without an exchange can't be cleared, and what to do."""
    return (
        f"{quoted(user)} has topic permissions with an empty exchange name in vhost {quoted(vhost)}. The "
        "management API can only clear them together with the user's other topic permissions in that vhost. "
        "Use rabbitmqctl clear_topic_permissions, with '' as the exchange."
    )


def losing_others(planned: Iterable[PlannedChange], after: Mapping[Key, Value]) -> Key | None:
    """Return the first topic permissions that can't be cleared without others that are to stay."""
    alone = [step.key for step in planned if _clears_all(step)]
    stay = {(key.user, key.vhost) for key in after if key.kind is RecordKind.TOPIC_PERMISSIONS} if alone else set()
    return next((key for key in alone if (key.user, key.vhost) in stay), None)


def _clears_all(step: PlannedChange) -> bool:
    """The broker has no call for this row: it clears all topic permissions of the user in the vhost."""
    key = step.key
    gone = step.change.after is None and not step.follows
    return gone and key.kind is RecordKind.TOPIC_PERMISSIONS and not key.exchange


def _step(change: Change, changed: Mapping[Key, Change], goal: Goal, acting: str) -> PlannedChange:
    key = change.key
    if key.kind is RecordKind.USER:
        return PlannedChange(change, password=key.user in goal.passwords)
    if key.kind is RecordKind.VHOST:
        return PlannedChange(change)
    vhost = changed.get(Key(RecordKind.VHOST, vhost=key.vhost)) if key.vhost else None
    user = changed.get(Key(RecordKind.USER, key.user)) if key.user else None
    gone = any(parent is not None and parent.after is None for parent in (vhost, user))
    if vhost is not None and vhost.before is None and key == Key(RecordKind.PERMISSIONS, acting, key.vhost):
        # The broker gives it everything there: that is what another row replaces.
        is_default = change.after == EVERYTHING
        return PlannedChange(change if is_default else Change(key, EVERYTHING, change.after), follows=is_default)
    return PlannedChange(change, follows=gone and change.after is None)


def _phase(step: PlannedChange, acting: str) -> int:
    """Create first and delete last. Warren's own user comes at the very end: without its rights, no call works."""
    key, gone = step.key, step.change.after is None
    if key == Key(RecordKind.USER, acting):
        return 9
    if key.kind is RecordKind.VHOST:
        return 7 if gone else 0
    if key.kind is RecordKind.USER:
        return 6 if gone else 1
    if step.follows:
        return 8
    return 5 if gone else 3
