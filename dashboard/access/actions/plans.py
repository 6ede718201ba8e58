"""Plans, applies and undoes changes to a broker's users, vhosts and permissions."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from django.db import transaction

from brokers.access import jobs
from brokers.access.models import Plan, PlanState, StepOutcome
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import create_access_plan
from brokers.access.plans.rollback import create_undo_plan as plan_undo
from brokers.access.records import Key
from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.access.actions import connections
from dashboard.access.actions.changes import audit_applied_steps, summarize_plan_for_audit_log
from dashboard.access.actions.confirmation import (
    fetch_connections_to_close,
    preview_plan,
    refuse_if_message_loss_exceeds_limit,
)
from dashboard.access.queries import permission_cache
from dashboard.accounts.audit import ActionRefusedError, ActionSource, Actor, act
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import Preview

# Plans that need more API calls than this continue in a background job.
AT_ONCE: Final = 25


@dataclass
class AppliedPlan:
    """A job may still be applying the plan. `passwords` aren't stored anywhere, so the caller must show them now."""

    plan: Plan
    passwords: dict[str, str] = field(default_factory=dict, repr=False)


class _StoppedError(Exception):
    """Makes the audit log record a failure if a plan stops partway. `apply_plan` returns the partial result."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail


def plan_edits(actor: Actor, broker: Broker, edits: tuple[Edit, ...]) -> Plan:
    """Plan without changing the broker. Raises RefusedError (403), EditError and ActionRefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR, broker)
    with convert_broker_and_plan_errors():
        return create_access_plan(broker, edits, actor.who)


def preview_message_loss(actor: Actor, plan: Plan, *, close_connections: bool = False) -> Preview:
    """Count the messages that applying a plan would delete. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR, plan.broker)
    with convert_broker_and_plan_errors():
        closing = fetch_connections_to_close(plan, closes_all=close_connections)
        return preview_plan(plan, closing, patient=close_connections)


def find_user_whose_password_will_change(plan: Plan) -> str:
    """Return the name of the user whose password the plan will set, or "" unless there is exactly one such user."""
    users = list(plan.steps.filter(password=True).exclude(outcome=StepOutcome.DONE).values_list("user", flat=True)[:2])
    return users[0] if len(users) == 1 else ""


def apply_plan(
    actor: Actor,
    plan: Plan,
    consent: Consent,
    *,
    password: str = "",
    close_connections: bool = False,
) -> AppliedPlan:
    """Apply planned changes to a broker's users and permissions, or resume a plan that stopped partway.

    A plan with many steps continues in a background job, except for a local command, which may have no worker. Pass
    `password` to choose the new password instead of generating one, if the plan sets exactly one user's password.
    Afterward, the revoked connections are closed. With `close_connections`, so are all others that the changes affect.

    Raises RefusedError (403) and ConfirmationRequiredError. Raises ActionRefusedError if the plan is out of date or the
    broker returns an error.
    """
    if password and not find_user_whose_password_will_change(plan):
        raise ActionRefusedError("You can set a password for only one user at a time. Nothing was changed.")
    applied = AppliedPlan(plan)
    try:
        with act(
            actor,
            "access.undo" if plan.undo_of_id else "access.apply",
            needs=Role.ADMINISTRATOR,
            broker=plan.broker,
            subject=f"plan {plan.pk}",
            intent=summarize_plan_for_audit_log(plan),
        ) as done:
            with convert_broker_and_plan_errors():
                allowance = Allowance(unlimited=True)
                closing = fetch_connections_to_close(plan, closes_all=close_connections)
                if consent.requires_message_count or close_connections:
                    allowance = require_confirmation(actor, preview_plan(plan, closing, patient=True), consent)
                done.add_details(**allowance.to_audit_log_details())
                if close_connections:
                    done.add_details(close_connections=True)
                lease = plan_runner.claim_plan(plan, actor.who)
            calls = plan.steps.filter(follows=False).exclude(outcome=StepOutcome.DONE)
            long = actor.via is not ActionSource.COMMAND and calls.count() + len(closing) > AT_ONCE
            try:
                # Passwords can be shown only in this response, so password steps never run in a job.
                result = plan_runner.run_plan(
                    plan,
                    lease,
                    partial(refuse_if_message_loss_exceeds_limit, plan.broker, allowance),
                    passwords_only=long,
                    password=password,
                )
            except BrokerError as error:
                lease.release(ended_ms=clock.now_ms())
                raise _StoppedError(str(error)) from error
            finally:
                audit_applied_steps(done.entry_id, plan)
            applied.passwords = result.passwords
            if long and not result.problem:
                with transaction.atomic():
                    job = jobs.enqueue_plan(plan, actor.who, allowance.as_json(), close_connections=close_connections)
                    lease.release()
                    done.hand_over_to_background_job(job)
                plan.refresh_from_db()
            else:
                close = partial(connections.close_within_allowance, actor, plan.broker, allowance, f"plan {plan.pk}")
                plan_runner.finish_plan(plan, lease, result.problem, close, closes_all=close_connections)
                done.detail = plan.detail
                if plan.state != PlanState.APPLIED:
                    raise _StoppedError(plan.detail)
    except _StoppedError:
        # The plan records how far it got.
        plan.refresh_from_db()
    permission_cache.forget(plan.broker_id)
    return applied


def create_undo_plan(actor: Actor, plan: Plan, only: Key | None = None) -> Plan:
    """With `only`, revert just one user, vhost or permission. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR, plan.broker)
    with convert_broker_and_plan_errors():
        return plan_undo(plan, actor.who, only)


@contextmanager
def convert_broker_and_plan_errors() -> Iterator[None]:
    try:
        yield
    except BrokerError as error:
        raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
    except PlanError as error:
        raise ActionRefusedError(str(error)) from error
