"""Counts the messages that deleting RabbitMQ users or vhosts would destroy, and requires confirmation.

Deleting a vhost deletes all its queues. Deleting a user closes the user's connections, and a plan can close others.
Closing a connection deletes its temporary queues.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from django.db.models import QuerySet

from brokers.access import jobs
from brokers.access.models import Plan, PlanStep, StepOutcome
from brokers.access.plans.connection_check import CloseResult
from brokers.access.plans.connections import AffectedConnection, fetch_affected_connections
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import load_plan_preview, load_planned_change
from brokers.access.plans.warnings import UNLISTED_CONNECTED, list_new_administrators, locks_out
from brokers.access.records import Key, RecordKind
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.models import Broker
from dashboard.access.actions.changes import audit_applied_steps
from dashboard.access.actions.connections import close_within_allowance
from dashboard.common.confirmations.allowance import Allowance, MoreThanConfirmedError
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.operations.actions.revocations import load_entry_actor
from dashboard.operations.queries.losses import count_messages_at_risk, count_messages_lost_by_deleting_vhost
from dashboard.operations.queries.revocations import count_queues_lost, describe_closing


def get_name_required_to_confirm(plan: Plan) -> str:
    """Return the name that must be typed to confirm a plan, or "" if none is needed.

    If the plan deletes exactly one user or vhost, this is that user's or vhost's name. If it deletes several, or locks
    someone out, this is the broker's name.
    """
    deleted = [step.key.user or step.key.vhost for step in map(load_planned_change, _list_deletion_steps(plan)[:2])]
    if len(deleted) == 1:
        return deleted[0]
    warnings = load_plan_preview(plan).warnings
    prunes_connected = any(warning.code == UNLISTED_CONNECTED for warning in warnings)
    return plan.broker.name if deleted or locks_out(warnings) or prunes_connected else ""


def fetch_connections_to_close(plan: Plan, *, closes_all: bool) -> list[AffectedConnection]:
    """Return the connections that applying a plan would close now. Raises BrokerError."""
    try:
        affected = fetch_affected_connections(plan.broker, map(load_planned_change, plan.steps.all()))
    except ResponseError:
        if closes_all:
            raise
        # This must not stop a revocation. The check after the change reports the error.
        return []
    return [one for one in affected if one.is_revoked or (closes_all and not one.is_closed_by_broker)]


def preview_plan(plan: Plan, closing: Sequence[AffectedConnection] = (), *, patient: bool = False) -> Preview:
    """Count the messages that the plan's remaining steps, and closing `closing`, would delete. Raises BrokerError.

    A revocation always applies, so the queues of revoked connections are only named.
    """
    deletions = _list_deletion_steps(plan).exclude(outcome=StepOutcome.DONE).order_by("number")
    # A vhost's queue may also be an exclusive queue of a deleted user. The vhost's count includes its consumers.
    keys = sorted((load_planned_change(row).key for row in deletions), key=lambda key: key.kind is RecordKind.VHOST)
    deleted = (loss for key in keys for loss in _count_messages_lost_by_deletion(plan.broker, key, patient=patient))
    lost = count_queues_lost(plan.broker, [one for one in closing if not one.is_revoked], patient=patient)
    closed = [replace(loss, is_side_effect=loss.messages != 0) for loss in lost]
    losses = tuple({loss.key: loss for loss in (*closed, *deleted)}.values())
    # The UI also requires confirmation before a user becomes an administrator. API clients don't have to confirm that.
    promoted = list_new_administrators(map(load_planned_change, plan.steps.filter(kind=RecordKind.USER)))
    typed = get_name_required_to_confirm(plan) or next(iter(promoted), "")
    return Preview(
        DestructiveAction.ACCESS_PLAN,
        (plan.broker,),
        {"plan": plan.pk},
        f"Apply plan {plan.pk}",
        losses,
        typed=typed,
        notes=tuple(describe_closing(plan.broker, closing)),
        undo="Undo does not restore queues or messages." if losses else "",
        always=bool(typed),
        is_explicit=True,
    )


def refuse_if_message_loss_exceeds_limit(broker: Broker, allowance: Allowance, key: Key) -> None:
    """Call this just before deleting a user or vhost. Raises PlanError if more would be lost than was confirmed."""
    if allowance.unlimited:
        return
    try:
        allowance.check_losses_within_limits(_count_messages_lost_by_deletion(broker, key, patient=True))
    except MoreThanConfirmedError as error:
        what = f"{key.kind.capitalize()} {key.user or key.vhost}"
        raise PlanError(f"{what} was not deleted: {error} Confirm the plan again to continue.") from error


def run(running: RunningJob) -> None:
    """Run the job that applies a plan's remaining steps. It stops before deleting more messages than confirmed."""
    plan = Plan.objects.select_related("broker").get(pk=running.params["plan"])
    allowance = Allowance.from_json(running.params["allowance"])
    saved_spare = allowance.spare

    def save_allowance() -> None:
        # Save the reduced allowance, so that a worker that resumes after a crash can't use it twice.
        nonlocal saved_spare
        if allowance.spare != saved_spare:
            saved_spare = allowance.spare
            with running.transaction():
                params = {**running.params, "allowance": allowance.as_json()}
                Job.objects.filter(pk=running.job.pk).update(params=params)

    def check_message_loss_before_delete(key: Key) -> None:
        refuse_if_message_loss_exceeds_limit(plan.broker, allowance, key)
        save_allowance()

    def close(connections: Sequence[AffectedConnection], renew_lease: Callable[[], object]) -> CloseResult:
        def before_each() -> None:
            renew_lease()
            save_allowance()
            running.save_progress()

        actor = load_entry_actor(running.job.audit_id)
        return close_within_allowance(actor, plan.broker, allowance, f"plan {plan.pk}", connections, before_each)

    try:
        jobs.apply_plan(running, plan, check_message_loss_before_delete, close)
    finally:
        if running.job.audit_id is not None:
            audit_applied_steps(running.job.audit_id, plan)


def _list_deletion_steps(plan: Plan) -> QuerySet[PlanStep]:
    return plan.steps.filter(kind__in=[RecordKind.USER, RecordKind.VHOST], after__isnull=True)


def _count_messages_lost_by_deletion(broker: Broker, key: Key, *, patient: bool) -> tuple[Loss, ...]:
    if key.kind is RecordKind.VHOST:
        return count_messages_lost_by_deleting_vhost(broker, key.vhost, patient=patient)
    return count_messages_at_risk(broker, [Step("user.delete", {"name": key.user})], patient=patient)
