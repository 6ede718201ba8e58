"""Starts and stops trials, and replaces their plans."""

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import transaction
from django.db.models import QuerySet

from brokers.access import history
from brokers.access.models import MAY_REDUCE_ACCESS, OUTDATED, AccessSeen, Plan, PlanState, Trial
from brokers.access.plans.plan_runner import PlanError, require_up_to_date_plan
from brokers.access.plans.plan_storage import create_access_plan, load_plan_edits
from brokers.access.records import is_same_value
from brokers.core import clock
from brokers.registry.connections import get_api_as_management_user


def select_running_trials() -> QuerySet[Trial]:
    # The subquery makes SQLite start from the few trials instead of all plans.
    trials = Trial.objects.filter(plan__state=PlanState.PLANNED, plan__in=Trial.objects.values("plan"))
    return trials.select_related("plan__broker").order_by("-pk")


def can_run_as_trial(plan: Plan) -> bool:
    return plan.state == PlanState.PLANNED and plan.steps.filter(MAY_REDUCE_ACCESS).exists()


def start_trial(plan: Plan, member: str) -> Trial:
    """Start a plan's trial, or return the one that is running. Raises PlanError and BrokerError."""
    if not can_run_as_trial(plan):
        raise PlanError("Only an unapplied plan that changes or removes permissions can run as a trial.")
    require_up_to_date_plan(plan)
    overview = get_api_as_management_user(plan.broker).fetch_overview()
    versions = {"rabbitmq": overview.rabbitmq_version or "", "erlang": overview.erlang_version or ""}
    with transaction.atomic():
        _lock_unchanged_plan(plan)
        start = {"started_ms": clock.now_ms(), "started_by": member[:150]}
        return Trial.objects.get_or_create(plan=plan, defaults=start | versions)[0]


def stop_trial(trial: Trial) -> None:
    """End a trial and leave its plan unapplied."""
    Trial.objects.filter(pk=trial.pk).delete()


def replace_trial_plan(trial: Trial, plan: Plan | None) -> None:
    """Continue a trial with a revised plan, or end the trial if there is none. Raises PlanError.

    The old plan is deleted rather than edited, so that nobody applies changes that they haven't seen.
    """
    with transaction.atomic():
        _lock_unchanged_plan(trial.plan)
        if plan:
            Trial.objects.filter(pk=trial.pk).update(plan=plan)
        Plan.objects.filter(pk=trial.plan_id).delete()


def refresh_trial_plan(trial: Trial, member: str) -> Plan:
    """Plan a trial's edits again, unless that would grant access that was removed in the meantime."""
    plan = create_access_plan(trial.plan.broker, load_plan_edits(trial.plan), member)
    with discard_on_error(plan):
        existed = set(map(history.get_record_key, trial.plan.steps.filter(before__isnull=False)))
        for step in plan.steps.filter(before__isnull=True):
            if history.get_record_key(step) in existed:
                raise PlanError(f"The access of “{step.user}” was removed during the trial. Stop the trial.")
        replace_trial_plan(trial, plan)
    return plan


@contextmanager
def discard_on_error(plan: Plan | None) -> Iterator[None]:
    """Delete a new plan if the trial doesn't adopt it, so that nobody can apply it."""
    try:
        yield
    except Exception:
        if plan:
            plan.delete()
        raise


def is_plan_outdated(plan: Plan) -> bool:
    """Return whether stored data shows that the plan's decisions or original permissions have changed."""
    if plan.fingerprint == OUTDATED:
        return True
    seen = AccessSeen.objects.filter(broker_id=plan.broker_id, at_ms__gt=plan.made_ms).first()
    if seen is None:
        return False
    records = history.unpack_records(bytes(seen.records))
    before = {history.get_record_key(step): step.before for step in plan.steps.filter(MAY_REDUCE_ACCESS)}
    return not all(is_same_value(key, records.get(key), value) for key, value in before.items())


def _lock_unchanged_plan(plan: Plan) -> None:
    rows = Plan.objects.filter(pk=plan.pk, state=PlanState.PLANNED, fingerprint=plan.fingerprint)
    if rows.select_for_update().only("pk").first() is None:
        raise PlanError("Someone just changed or applied this plan. Check the plan and try again.")
