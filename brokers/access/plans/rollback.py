"""Builds the edits that undo a plan."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from brokers.access.models import Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.edits import Edit, EditError
from brokers.access.plans.goal import filter_valid_edits
from brokers.access.plans.plan_runner import PlanError, get_plan_state
from brokers.access.plans.plan_storage import create_access_plan, load_planned_change
from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning
from brokers.access.records import Change, Key, RecordKind, Records, Value, is_same_value
from brokers.access.state import fetch_access_state
from brokers.core.severity import Severity

_NAMED: Final = 3
# Create vhosts and users first, since other records depend on them. Deletions come last.
_ORDER: Final = ("add_vhost", "add_user", "set_user_tags")
_LIMITS: Final = frozenset({RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS})
# Records whose fields can be edited individually.
_BY_NAME: Final = frozenset({RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS, *_LIMITS})


def create_undo_plan(plan: Plan, by_whom: str, only: Key | None = None) -> Plan:
    """Create a plan that undoes `plan`. Raises PlanError or BrokerError.

    To undo the change to just one user, vhost or permission, pass its key as `only`. A user includes its permissions.
    One user's patterns are restored even if they were edited since, because a refused client needs them back.
    """
    if get_plan_state(plan) is PlanState.APPLYING:
        raise PlanError("This plan is being applied. Wait until it finishes, then undo it.")
    state = fetch_access_state(plan.broker) if plan.applied_ms else None
    records = state.records if state else {}
    rows = list(plan.steps.order_by("number"))
    cut_off = next((row for row in rows if not row.outcome and not row.follows), None)
    done = [step for row in rows if _was_step_applied(row, step := load_planned_change(row), records, cut_off)]
    done = [step for step in done if only in {None, step.key, Key(RecordKind.USER, step.key.user)}]
    if state is None or not done:
        raise PlanError("This plan changed nothing, so there is nothing to undo.")
    left = [get_part_of_change_still_in_effect(step, records.get(step.key)) for step in done]
    overwrites = only is not None and only.kind is RecordKind.PERMISSIONS and only in records
    kept = done if overwrites else [step for step in left if step is not None]
    edits = build_undo_edits(kept, state.acting if Key(RecordKind.USER, state.acting) in records else "")
    edits, left_out = filter_valid_edits(records, edits, state.access, state.acting)
    if not edits:
        if left_out:
            raise PlanError(f"None of these changes can be undone. {left_out[0]}")
        if any(step.password for step in done):
            raise PlanError("Warren can't restore the old password. Set a new one.")
        raise PlanError("All of these settings have been changed again since, so there is nothing left to undo.")
    changed = sum(rest is not step for rest, step in zip(left, done, strict=True))
    what = "1 change was" if changed == 1 else f"{changed:,} changes were"
    says = f"{what} later overwritten by someone else. Undo {'replaces' if overwrites else 'keeps'} the newer values."
    notes = [PlanWarning("changed_since", Severity.WARNING, says)] if changed else []
    if left_out:
        says = f"Some changes can't be undone: {' '.join(left_out[:_NAMED])}"
        notes.append(PlanWarning("left_out", Severity.WARNING, says))
    try:
        return create_access_plan(plan.broker, edits, by_whom, undo_of=plan, notes=notes)
    except EditError as error:
        raise PlanError(error.detail) from error


def _was_step_applied(row: PlanStep, step: PlannedChange, records: Records, cut_off: PlanStep | None) -> bool:
    """Return whether a plan step took effect on the broker.

    After a crash, no outcome is saved for the interrupted step (`cut_off`) or for changes that RabbitMQ makes as side
    effects. These count as applied if the broker's current state (`records`) shows the new value.

    If the interrupted step sets a password, Warren must also have recorded that it sent the request.
    """
    if row.outcome == StepOutcome.DONE:
        return True
    sent = row is cut_off and (row.at_ms is not None or not row.password)
    change, open_yet = step.change, not row.outcome and (row.follows or sent)
    return open_yet and change.before != change.after and is_same_value(step.key, records.get(step.key), change.after)


def get_part_of_change_still_in_effect(step: PlannedChange, now: Value | None) -> PlannedChange | None:
    """Leave out the fields that were edited since, or return None if none remain. `now` is the broker's value."""
    key, before, after = step.change
    if is_same_value(key, now, after):
        return step
    if key.kind in _LIMITS:
        before, after, now = before or {}, after or {}, now or {}
    if key.kind not in _BY_NAME or before is None or after is None or now is None:
        return None
    values = {name: after if now.get(name) == after.get(name) else before for name in (*before, *after)}
    remaining = {name: value[name] for name, value in values.items() if name in value}
    if remaining == after:
        return step
    return None if remaining == before else replace(step, change=Change(key, before, remaining))


def build_undo_edits(done: Iterable[PlannedChange], acting: str) -> tuple[Edit, ...]:
    """Return the edits that undo the given steps.

    When a vhost is recreated, RabbitMQ gives its creator full permissions, so the edits also revoke those. `acting` is
    the name of that creator, or an empty string if the user is not in RabbitMQ's internal database.
    """
    steps = {step.key: step for step in done}
    edits = []
    for key, step in steps.items():
        parents = (Key(RecordKind.USER, key.user), Key(RecordKind.VHOST, vhost=key.vhost))
        # A record that is deleted along with its user or vhost needs no edit of its own.
        if any(parent != key and parent in steps and steps[parent].change.before is None for parent in parents):
            continue
        edit = _build_undo_edit(key, step.change.before, step.change.after)
        if edit is not None:
            edits.append(edit)
        if key.kind is RecordKind.VHOST and step.change.before is not None:
            own = Key(RecordKind.PERMISSIONS, acting, key.vhost)
            if acting and own not in steps:
                edits.append(Edit("clear_permissions", user=acting, vhost=key.vhost))
    gone = tuple(edit.vhost for edit in edits if edit.operation == "delete_vhost" and isinstance(edit.vhost, str))
    rest = sorted(
        (edit for edit in edits if edit.operation != "delete_vhost"),
        key=lambda edit: _get_operation_sort_key(edit.operation),
    )
    return (*rest, *([Edit("delete_vhost", vhost=gone)] if gone else []))


def _build_undo_edit(key: Key, before: Value | None, after: Value | None) -> Edit | None:
    match key.kind:
        case RecordKind.VHOST:
            if before is None:
                return Edit("delete_vhost", vhost=key.vhost)
            return Edit(
                "add_vhost",
                vhost=key.vhost,
                description=before.get("description"),
                tags=tuple(before["tags"]) if "tags" in before else None,
                default_queue_type=before.get("default_queue_type"),
            )
        case RecordKind.USER:
            return _build_user_undo_edit(key.user, before, after)
        case RecordKind.PERMISSIONS:
            if before is None:
                return Edit("clear_permissions", user=key.user, vhost=key.vhost)
            return Edit(
                "set_permissions", user=key.user, vhost=key.vhost, **_get_previous_permission_patterns(before, after)
            )
        case RecordKind.TOPIC_PERMISSIONS:
            if before is None:
                return Edit("clear_topic_permissions", user=key.user, vhost=key.vhost, exchange=key.exchange)
            row = _get_previous_permission_patterns(before, after)
            return Edit("set_topic_permissions", user=key.user, vhost=key.vhost, exchange=key.exchange, **row)
        case RecordKind.USER_LIMITS:
            return Edit("set_user_limits", user=key.user, limits=_get_old_limits(before, after))
        case RecordKind.VHOST_LIMITS:
            return Edit("set_vhost_limits", vhost=key.vhost, limits=_get_old_limits(before, after))


def _build_user_undo_edit(user: str, before: Value | None, after: Value | None) -> Edit | None:
    if before is None:
        return Edit("delete_user", user=user)
    tags = tuple(before["tags"])
    if after is None:
        return Edit("add_user", user=user, tags=tags)
    return Edit("set_user_tags", user=user, tags=tags) if before != after else None


def _get_previous_permission_patterns(before: Value, after: Value | None) -> Value:
    return {name: value for name, value in before.items() if after is None or after.get(name) != value}


def _get_old_limits(before: Value | None, after: Value | None) -> dict[str, int | None]:
    before, after = before or {}, after or {}
    return {name: before.get(name) for name in (*before, *after) if before.get(name) != after.get(name)}


def _get_operation_sort_key(operation: str) -> int:
    return _ORDER.index(operation) if operation in _ORDER else 20 if operation == "delete_user" else 10
