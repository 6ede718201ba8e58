"""Computes the ordered changes that take a broker's users and permissions to the target state."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from brokers.access.plans.goal import EVERYTHING, Goal
from brokers.access.records import Change, Key, RecordKind, Value, diff_records
from brokers.rabbitmq.errors import quote_name
from brokers.rabbitmq.permissions.expression import EVERY_NAME


@dataclass(frozen=True, slots=True)
class PlannedChange:
    """One change in a plan.

    - `password`: whether the change gives a user a new password.
    - `follows`: whether RabbitMQ makes this change by itself, as a side effect of another step.
    """

    change: Change
    password: bool = False
    follows: bool = False

    @property
    def key(self) -> Key:
        return self.change.key


def compute_plan_steps(records: Mapping[Key, Value], goal: Goal, acting: str) -> list[PlannedChange]:
    """Return the steps that reach the goal, in order. Those that change Warren's own user (`acting`) come last."""
    changed = {change.key: change for change in diff_records(records, goal.records)}
    for user in goal.passwords:
        key = Key(RecordKind.USER, user)
        changed.setdefault(key, Change(key, records.get(key), goal.records[key]))
    planned = [_build_planned_change(change, changed, goal, acting) for change in changed.values()]
    for key in changed:
        # RabbitMQ grants a vhost's creator full permissions in it. Revoke them unless the goal includes them.
        own = Key(RecordKind.PERMISSIONS, acting, key.vhost)
        is_user = Key(RecordKind.USER, acting) in records
        if key.kind is RecordKind.VHOST and key not in records and is_user and own not in goal.records:
            planned.append(PlannedChange(Change(own, EVERYTHING, None)))
    return sorted(
        planned, key=lambda step: (_get_step_sort_key(step, acting), _is_clearing_all_topic_permissions(step), step.key)
    )


def may_narrow(before: Value | None, after: Value | None) -> bool:
    """Return whether edited permissions can match fewer names."""
    if before is None or after is None:
        return False
    return any(old and after[name] != old and after[name] not in EVERY_NAME for name, old in before.items())


def explain_topic_permission_conflict(user: str, vhost: str) -> str:
    return (
        f"{quote_name(user)} has topic permissions with an empty exchange name in vhost {quote_name(vhost)}. The "
        "management API can only clear them together with the user's other topic permissions in that vhost. "
        "Clear all of them and add the others again, or use rabbitmqctl clear_topic_permissions "
        "with '' as the exchange."
    )


def find_topic_permission_conflict(planned: Iterable[PlannedChange], after: Mapping[Key, Value]) -> Key | None:
    """Return the first topic permission that can't be removed without also removing others."""
    alone = [step.key for step in planned if _is_clearing_all_topic_permissions(step)]
    stay = {(key.user, key.vhost) for key in after if key.kind is RecordKind.TOPIC_PERMISSIONS} if alone else set()
    return next((key for key in alone if (key.user, key.vhost) in stay), None)


def _is_clearing_all_topic_permissions(step: PlannedChange) -> bool:
    """Return whether the step's request would clear all of the user's topic permissions in the vhost."""
    key = step.key
    gone = step.change.after is None and not step.follows
    return gone and key.kind is RecordKind.TOPIC_PERMISSIONS and not key.exchange


def _build_planned_change(change: Change, changed: Mapping[Key, Change], goal: Goal, acting: str) -> PlannedChange:
    key = change.key
    if key.kind is RecordKind.USER:
        return PlannedChange(change, password=key.user in goal.passwords)
    if key.kind is RecordKind.VHOST:
        return PlannedChange(change)
    vhost = changed.get(Key(RecordKind.VHOST, vhost=key.vhost)) if key.vhost else None
    user = changed.get(Key(RecordKind.USER, key.user)) if key.user else None
    gone = any(parent is not None and parent.after is None for parent in (vhost, user))
    if vhost is not None and vhost.before is None and key == Key(RecordKind.PERMISSIONS, acting, key.vhost):
        # RabbitMQ grants the creator full permissions, so those are the starting value.
        is_default = change.after == EVERYTHING
        return PlannedChange(change if is_default else Change(key, EVERYTHING, change.after), follows=is_default)
    return PlannedChange(change, follows=gone and change.after is None)


def _get_step_sort_key(step: PlannedChange, acting: str) -> int:
    """Put creations before deletions. Warren's own user comes last, because changing it can break later requests."""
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
