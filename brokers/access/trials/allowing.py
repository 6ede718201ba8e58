"""Revises a trial's plan so that it allows an observed operation."""

import re

from brokers.access.models import Plan, PlanStep, Trial
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_runner import PlanError, require_up_to_date_plan
from brokers.access.plans.plan_storage import create_access_plan, load_plan_edits
from brokers.access.records import RecordKind
from brokers.access.suggestions.observed import build_observed_operation
from brokers.access.suggestions.patterns import (
    escape_literal_name,
    get_literal_prefix,
    has_alternative,
    matches_all_names_with_prefix,
)
from brokers.access.suggestions.vhost_objects import VhostObjects, read_vhost_objects
from brokers.access.trials.results import TrialRefusal, read_trial_results
from brokers.access.usage.evidence import read_user_activity
from brokers.core import clock


def create_plan_that_allows(
    trial: Trial, refusal: TrialRefusal, member: str, *, with_configure: bool = False
) -> Plan | None:
    """Return the revised plan, or None if no change would be left. Raises PlanError, EditError and BrokerError.

    A user that would lose the whole vhost keeps its permissions, because one operation doesn't show all that it needs.
    """
    plan, step = trial.plan, refusal.step
    require_up_to_date_plan(plan)
    if plan.steps.filter(kind=RecordKind.VHOST, vhost=step.vhost, after__isnull=True).exists():
        raise PlanError("This plan deletes the vhost. To keep the vhost, stop the trial.")
    edits = load_plan_edits(plan)
    if step.follows:
        edits = tuple(edit for edit in edits if edit.user != step.user)
        is_empty = not plan.steps.exclude(user=step.user).exists()
    else:
        # One declaration can require several permissions on its object.
        listed = read_trial_results(trial).refusals
        related = {
            one.use.permission: one
            for one in listed
            if (one.step, one.use.kind, one.use.name) == (step, refusal.use.kind, refusal.use.name)
        }
        related[refusal.use.permission] = refusal
        if with_configure and refusal.may_need_configure:
            related["configure"] = refusal
        after = step.after and step.after | {name: _extend_pattern(trial, one, name) for name, one in related.items()}
        target = after or step.before or {}
        others = (edit for edit in edits if not _changes_only(edit, step))
        edits = (*others, Edit("set_permissions", user=step.user, vhost=step.vhost, **target))
        is_empty = target == step.before and plan.steps.count() == 1
    return None if is_empty else create_access_plan(plan.broker, edits, member)


def _changes_only(edit: Edit, step: PlanStep) -> bool:
    is_permission = edit.operation in {"set_permissions", "clear_permissions"}
    return is_permission and (edit.user, edit.vhosts) == (step.user, (step.vhost,))


def _extend_pattern(trial: Trial, refusal: TrialRefusal, permission: str) -> str:
    step, use = refusal.step, refusal.use
    current, planned = (step.before or {})[permission], (step.after or {})[permission]
    pattern = _find_instance_pattern(trial, refusal)
    if not pattern:
        added = f"^{escape_literal_name(use.name)}$"
    elif has_alternative(current, pattern) or matches_all_names_with_prefix(
        current, get_literal_prefix(pattern), trial.engine
    ):
        added = f"^{pattern}$"
    else:
        # Only the generated names that the current pattern matches too.
        added = f"^(?={pattern}$).*?(?:{current})"
    # The new part comes first, so that a flag such as (?i) in the planned pattern doesn't widen it.
    return added if planned in {"", "^$"} else f"{added}|{planned}"


def _find_instance_pattern(trial: Trial, refusal: TrialRefusal) -> str:
    """Return a pattern for the names that other instances of the client would use, or "" for a fixed name."""
    broker, step = trial.plan.broker, refusal.step
    objects = read_vhost_objects(broker, step.vhost, clock.now_ms()).get(step.vhost) or VhostObjects()
    operation = build_observed_operation(refusal.use, objects)
    if not (operation.family or operation.is_guess):
        return operation.pattern
    used = {use.name for use in read_user_activity(broker, step.user, step.vhost, 0).uses}
    if operation.family and not operation.list_names_added_by_family(set(objects.names) - used):
        return operation.family
    # What looks like a hostname may be what tells two applications apart, as in tenant-1 and tenant-2.
    matches = re.compile(operation.pattern).fullmatch
    is_shared = operation.is_guess and any(map(matches, objects.non_temporary_object_names - used))
    return "" if is_shared else operation.pattern
