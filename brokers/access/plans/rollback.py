"""The edits that take back what a plan did."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from brokers.access.models import Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.edits import Edit, EditError
from brokers.access.plans.goal import possible_edits
from brokers.access.plans.plan_runner import PlanError, current_state
from brokers.access.plans.plan_storage import make, step_in
from brokers.access.plans.steps import PlannedChange
from brokers.access.plans.warnings import PlanWarning
from brokers.access.records import Change, Key, RecordKind, Records, Value, same
from brokers.access.state import state_of
from brokers.rabbitmq.permissions.findings import FindingSeverity

_NAMED: Final = 3
# What others depend on comes first, what is deleted last.
_ORDER: Final = ("add_vhost", "add_user", "set_user_tags")
_LIMITS: Final = frozenset({RecordKind.USER_LIMITS, RecordKind.VHOST_LIMITS})
# Records whose values are edited one by one.
_BY_NAME: Final = frozenset({RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS, *_LIMITS})


def undo(plan: Plan, by_whom: str) -> Plan:
    """Plan the way back from what a plan did so far. Raises PlanError and BrokerError."""
    if current_state(plan) is PlanState.APPLYING:
        raise PlanError("This plan is being applied. Wait until it finishes, then undo it.")
    state = state_of(plan.broker) if plan.applied_ms else None
    records = state.records if state else {}
    rows = list(plan.steps.order_by("number"))
    cut_off = next((row for row in rows if not row.outcome and not row.follows), None)
    done = [step for row in rows if _was_done(row, step := step_in(row), records, cut_off)]
    if state is None or not done:
        raise PlanError("This plan changed nothing, so there is nothing to undo.")
    left = [without_later_changes(step, records.get(step.key)) for step in done]
    kept = [step for step in left if step is not None]
    edits = edits_back(kept, state.acting if Key(RecordKind.USER, state.acting) in records else "")
    edits, left_out = possible_edits(records, edits, state.access, state.acting)
    if not edits:
        if left_out:
            raise PlanError(f"None of these changes can be undone. {left_out[0]}")
        if any(step.password for step in done):
            raise PlanError("Warren can't restore the old password. Set a new one.")
        raise PlanError("All of these settings have been changed again since, so there is nothing left to undo.")
    changed = sum(rest is not step for rest, step in zip(left, done, strict=True))
    what = "1 change was" if changed == 1 else f"{changed:,} changes were"
    says = f"{what} later overwritten by someone else. Undo keeps the newer values."
    notes = [PlanWarning("changed_since", FindingSeverity.WARNING, says)] if changed else []
    if left_out:
        says = f"Some changes can't be undone: {' '.join(left_out[:_NAMED])}"
        notes.append(PlanWarning("left_out", FindingSeverity.WARNING, says))
    try:
        return make(plan.broker, edits, by_whom, undo_of=plan, notes=notes)
    except EditError as error:
        raise PlanError(error.sentence) from error


def _was_done(row: PlanStep, step: PlannedChange, records: Records, cut_off: PlanStep | None) -> bool:
    """Tell whether a step was made, also where a crash came before that was written down.

    That can be the first one without an outcome, and what the broker did by itself. What comes after was never tried.
    A user is only taken for the plan's if the call that adds it was sent.
    """
    if row.outcome == StepOutcome.DONE:
        return True
    sent = row is cut_off and (row.at_ms is not None or not row.password)
    change, open_yet = step.change, not row.outcome and (row.follows or sent)
    return open_yet and change.before != change.after and same(step.key, records.get(step.key), change.after)


def without_later_changes(step: PlannedChange, now: Value | None) -> PlannedChange | None:
    """Return a step without the expressions and limits that others changed since; None where that leaves nothing.

    `now` is what the broker has. Pure.
    """
    key, before, after = step.change
    if same(key, now, after):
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


def edits_back(done: Iterable[PlannedChange], acting: str) -> tuple[Edit, ...]:
    """Return the edits that turn what steps made into what was there before. Pure.

    The broker gives `acting` all permissions in vhosts that come back; empty: it is no user of the broker's own.
    """
    steps = {step.key: step for step in done}
    edits = []
    for key, step in steps.items():
        parents = (Key(RecordKind.USER, key.user), Key(RecordKind.VHOST, vhost=key.vhost))
        # What goes with its user or its vhost needs no edit of its own.
        if any(parent != key and parent in steps and steps[parent].change.before is None for parent in parents):
            continue
        edit = _back(key, step.change.before, step.change.after)
        if edit is not None:
            edits.append(edit)
        if key.kind is RecordKind.VHOST and step.change.before is not None:
            own = Key(RecordKind.PERMISSIONS, acting, key.vhost)
            if acting and own not in steps:
                edits.append(Edit("clear_permissions", user=acting, vhost=key.vhost))
    gone = tuple(edit.vhost for edit in edits if edit.operation == "delete_vhost" and isinstance(edit.vhost, str))
    rest = sorted((edit for edit in edits if edit.operation != "delete_vhost"), key=lambda edit: _rank(edit.operation))
    return (*rest, *([Edit("delete_vhost", vhost=gone)] if gone else []))


def _back(key: Key, before: Value | None, after: Value | None) -> Edit | None:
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
            return _user_back(key.user, before, after)
        case RecordKind.PERMISSIONS:
            if before is None:
                return Edit("clear_permissions", user=key.user, vhost=key.vhost)
            return Edit("set_permissions", user=key.user, vhost=key.vhost, **_changed(before, after))
        case RecordKind.TOPIC_PERMISSIONS:
            if before is None:
                return Edit("clear_topic_permissions", user=key.user, vhost=key.vhost, exchange=key.exchange)
            row = _changed(before, after)
            return Edit("set_topic_permissions", user=key.user, vhost=key.vhost, exchange=key.exchange, **row)
        case RecordKind.USER_LIMITS:
            return Edit("set_user_limits", user=key.user, limits=_limits(before, after))
        case RecordKind.VHOST_LIMITS:
            return Edit("set_vhost_limits", vhost=key.vhost, limits=_limits(before, after))


def _user_back(user: str, before: Value | None, after: Value | None) -> Edit | None:
    if before is None:
        return Edit("delete_user", user=user)
    tags = tuple(before["tags"])
    if after is None:
        return Edit("add_user", user=user, tags=tags)
    return Edit("set_user_tags", user=user, tags=tags) if before != after else None


def _changed(before: Value, after: Value | None) -> Value:
    """Return the expressions that a step changed: the others are not the plan's to set."""
    return {name: value for name, value in before.items() if after is None or after.get(name) != value}


def _limits(before: Value | None, after: Value | None) -> dict[str, int | None]:
    """Return the limits that a step changed, as they were."""
    before, after = before or {}, after or {}
    return {name: before.get(name) for name in (*before, *after) if before.get(name) != after.get(name)}


def _rank(operation: str) -> int:
    return _ORDER.index(operation) if operation in _ORDER else 20 if operation == "delete_user" else 10
