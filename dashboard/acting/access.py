"""Editing who may do what on a broker: plan, apply, undo. Pages, API and command line share these functions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from django.db import transaction

from brokers import leases
from brokers.access import jobs
from brokers.access.models import Plan, PlanState, StepOutcome
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import make, step_in
from brokers.access.plans.rollback import undo as plan_undo
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.guards import require
from dashboard.accounts.rights import Role
from dashboard.acting.access_confirmation import check_deletion, preview_plan
from dashboard.confirmations.allowance import Allowance
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Preview
from dashboard.queries.access import permission_cache
from dashboard.queries.access_edits.words import counted, worded

# Plans of more calls than that go on in a job.
AT_ONCE: Final = 25
# So many changes stand in the audit trail with their values; the plan has all of them.
_IN_TRAIL: Final = 500


@dataclass
class AppliedPlan:
    """A plan that was applied, or goes on in a job. The passwords are nowhere else: show them now."""

    plan: Plan
    passwords: dict[str, str] = field(default_factory=dict, repr=False)


class _StoppedError(Exception):
    """The plan stopped on its way. The trail has the sentence; the caller gets what was done."""

    def __init__(self, sentence: str) -> None:
        super().__init__(sentence)
        self.sentence = sentence


def plan_edits(actor: Actor, broker: Broker, edits: tuple[Edit, ...]) -> Plan:
    """Say what edits would do, and change nothing.

    Raises RefusedError (403), ActRefusedError where the broker does not answer, and EditError.
    """
    require(actor.rights, Role.ADMINISTRATOR, broker)
    with _as_refusal():
        return make(broker, edits, actor.who)


def preview(actor: Actor, plan: Plan) -> Preview:
    """Count the messages that applying a plan would delete. Raises RefusedError (403) and ActRefusedError."""
    require(actor.rights, Role.ADMINISTRATOR, plan.broker)
    with _as_refusal():
        return preview_plan(plan)


def gets_password(plan: Plan) -> str:
    """Return the only user that gets a new password by a plan, which can be chosen then; empty for none or several."""
    users = list(plan.steps.filter(password=True).exclude(outcome=StepOutcome.DONE).values_list("user", flat=True)[:2])
    return users[0] if len(users) == 1 else ""


def apply(
    actor: Actor,
    plan: Plan,
    consent: Consent,
    *,
    in_background: bool = True,
    password: str = "",
) -> AppliedPlan:
    """Apply a plan, or go on with one that stopped. Long ones go on in a job, unless `in_background` is False.

    `password`: see `gets_password`.

    Raises RefusedError (403), ConfirmationRequiredError, and ActRefusedError for a stale plan or a broker error.
    """
    if password and not gets_password(plan):
        raise ActRefusedError("You can set a password for only one user at a time. Nothing was changed.")
    applied = AppliedPlan(plan)
    try:
        with act(
            actor,
            "access.undo" if plan.undo_of_id else "access.apply",
            needs=Role.ADMINISTRATOR,
            broker=plan.broker,
            subject=f"plan {plan.pk}",
            intent=_intent(plan),
        ) as done:
            with _as_refusal():
                allowance = Allowance(unlimited=True)
                if consent.is_checked:
                    allowance = authorize(actor, preview_plan(plan, patient=True), consent)
                done.note(**allowance.for_audit())
                lease = plan_runner.claim(plan, actor.who)
            calls = plan.steps.filter(follows=False).exclude(outcome=StepOutcome.DONE)
            long = in_background and calls.count() > AT_ONCE
            try:
                # Only whoever asked can be shown passwords, so these steps are never left to a job.
                result = plan_runner.run(
                    plan,
                    lease,
                    partial(check_deletion, plan.broker, allowance),
                    passwords_only=long,
                    password=password,
                )
            except BrokerError as error:
                lease.release(ended_ms=leases.now_ms())
                raise _StoppedError(str(error)) from error
            applied.passwords = result.passwords
            if long and not result.problem:
                with transaction.atomic():
                    job = jobs.queue(plan, actor.who, allowance.as_json())
                    lease.release()
                    done.goes_on_in(job)
                plan.refresh_from_db()
            else:
                plan_runner.finish(plan, lease, result.problem)
                done.sentence = plan.sentence
                if plan.state != PlanState.APPLIED:
                    raise _StoppedError(plan.sentence)
    except _StoppedError:
        # The plan itself says how far it got.
        plan.refresh_from_db()
    permission_cache.forget(plan.broker_id)
    return applied


def undo(actor: Actor, plan: Plan) -> Plan:
    """Plan the way back from what a plan did. Raises RefusedError (403) and ActRefusedError."""
    require(actor.rights, Role.ADMINISTRATOR, plan.broker)
    with _as_refusal():
        return plan_undo(plan, actor.who)


@contextmanager
def _as_refusal() -> Iterator[None]:
    """Turn what a plan and a broker refuse into a sentence for the person."""
    try:
        yield
    except BrokerError as error:
        raise ActRefusedError(f"{error.sentence} {error.remedy}".strip()) from error
    except PlanError as error:
        raise ActRefusedError(str(error)) from error


def _intent(plan: Plan) -> dict[str, Any]:
    rows = plan.steps.order_by("number")
    changes = [str(worded(step.change, password=step.password)) for step in map(step_in, rows[:_IN_TRAIL])]
    total = rows.count()
    more = {"more": counted(total - _IN_TRAIL, "change")} if total > _IN_TRAIL else {}
    return {"changes": changes, **more}
