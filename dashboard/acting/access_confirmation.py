"""The confirmation of an access plan.

Deleting a vhost deletes all its queues. Deleting a user closes its connections, and so deletes their temporary queues.
"""

from __future__ import annotations

from typing import Final

from django.db.models import QuerySet

from brokers.access import jobs
from brokers.access.models import Plan, PlanStep, StepOutcome
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import preview_in, step_in
from brokers.access.plans.warnings import new_administrators
from brokers.access.records import Key, RecordKind
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.permissions.findings import FindingSeverity
from brokers.registry.models import Broker
from dashboard.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.confirmations.preview import Destructive, Loss, Preview
from dashboard.queries.operations.losses import count_losses, count_vhost

# Warnings after which nobody may be able to repair the rest by Warren.
_LOCKS_OUT: Final = frozenset({"own_user", "last_administrator"})


def name_to_confirm(plan: Plan) -> str:
    """Return the name that confirms a plan, or "" if the plan deletes no user or vhost and locks nobody out."""
    deleted = [step.key.user or step.key.vhost for step in map(step_in, _deletions(plan)[:2])]
    if len(deleted) == 1:
        return deleted[0]
    locks_out = any(
        warning.code in _LOCKS_OUT and warning.severity is FindingSeverity.CRITICAL
        for warning in preview_in(plan).warnings
    )
    return plan.broker.name if deleted or locks_out else ""


def preview_plan(plan: Plan, *, patient: bool = False) -> Preview:
    """Count the messages that the rest of a plan would delete. Raises BrokerError."""
    deletions = _deletions(plan).exclude(outcome=StepOutcome.DONE).order_by("number")
    # A vhost's queue may also be an exclusive queue of a deleted user. The vhost's count includes its consumers.
    keys = sorted((step_in(row).key for row in deletions), key=lambda key: key.kind is RecordKind.VHOST)
    losses = tuple({loss.key: loss for key in keys for loss in _count(plan.broker, key, patient=patient)}.values())
    # Pages also ask before a user becomes an administrator. Programs never had to confirm that.
    promoted = new_administrators(map(step_in, plan.steps.filter(kind=RecordKind.USER)))
    typed = name_to_confirm(plan) or next(iter(promoted), "")
    return Preview(
        Destructive.ACCESS_PLAN,
        (plan.broker,),
        {"plan": plan.pk},
        f"Apply plan {plan.pk}",
        losses,
        typed=typed,
        undo="Undo does not restore queues or messages." if losses else "",
        always=bool(typed),
    )


def check_deletion(broker: Broker, allowance: Allowance, key: Key) -> None:
    """Count again right before a user or vhost is deleted. Raises PlanError if more would go than was confirmed."""
    if allowance.unlimited:
        return
    try:
        allowance.check(_count(broker, key, patient=True))
    except MoreThanConfirmedError as error:
        what = f"{key.kind.capitalize()} {key.user or key.vhost}"
        raise PlanError(f"{what} was not deleted: {error} Confirm the plan again to continue.") from error


def run(running: RunningJob) -> None:
    """Apply the rest of a long plan, within what was confirmed."""
    plan = Plan.objects.select_related("broker").get(pk=running.params["plan"])
    # Jobs of earlier versions have no allowance.
    allowance = Allowance.from_json(running.params.get("allowance", {"unlimited": True}))

    def before_delete(key: Key) -> None:
        spare = allowance.spare
        check_deletion(plan.broker, allowance, key)
        if allowance.spare != spare:
            # A worker that takes over after a crash must not spend these messages again.
            with running.transaction():
                params = {**running.params, "allowance": allowance.as_json()}
                Job.objects.filter(pk=running.job.pk).update(params=params)

    jobs.apply(running, plan, before_delete)


def _deletions(plan: Plan) -> QuerySet[PlanStep]:
    return plan.steps.filter(kind__in=[RecordKind.USER, RecordKind.VHOST], after__isnull=True)


def _count(broker: Broker, key: Key, *, patient: bool) -> tuple[Loss, ...]:
    if key.kind is RecordKind.VHOST:
        return count_vhost(broker, key.vhost, patient=patient)
    return count_losses(broker, [Step("user.delete", {"name": key.user})], patient=patient)
