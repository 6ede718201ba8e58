"""Editing who may do what on a broker: plan, apply, undo. Pages, API and command line share these functions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from django.db import transaction

from brokers import leases
from brokers.access import jobs
from brokers.access.models import Plan, PlanState, StepOutcome
from brokers.access.plans import plan_runner
from brokers.access.plans.edits import Edit
from brokers.access.plans.plan_runner import PlanError
from brokers.access.plans.plan_storage import make, preview_in, step_in
from brokers.access.plans.rollback import undo as plan_undo
from brokers.access.plans.warnings import new_administrators
from brokers.access.records import RecordKind
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.permissions.findings import FindingSeverity
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.guards import require
from dashboard.accounts.rights import Role
from dashboard.queries.access import permission_cache
from dashboard.queries.access_edits.words import counted, worded

# Plans of more calls than that go on in a job.
AT_ONCE: Final = 25
# So many changes stand in the audit trail with their values; the plan has all of them.
_IN_TRAIL: Final = 500
# Warnings after which nobody may be able to repair the rest by Warren.
_LOCKS_OUT: Final = frozenset({"own_user", "last_administrator"})


class UnconfirmedError(ActRefusedError):
    """The plan deletes something or locks somebody out, and was not confirmed; nothing was changed."""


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


def confirmation(plan: Plan, *, on_page: bool = False) -> str:
    """Return the name to type before a plan is applied; empty where it deletes nothing and locks nobody out.

    On pages, making somebody an administrator is confirmed too. Programs did that before without a question.
    """
    gone = [
        step.key.user or step.key.vhost
        for step in map(
            step_in, plan.steps.filter(kind__in=[RecordKind.USER, RecordKind.VHOST], after__isnull=True)[:2]
        )
    ]
    if len(gone) == 1:
        return gone[0]
    locks = any(
        warning.code in _LOCKS_OUT and warning.severity is FindingSeverity.CRITICAL
        for warning in preview_in(plan).warnings
    )
    if gone or locks:
        return plan.broker.name
    users = plan.steps.filter(kind=RecordKind.USER) if on_page else ()
    return next(iter(new_administrators(map(step_in, users))), "")


def gets_password(plan: Plan) -> str:
    """Return the only user that gets a new password by a plan, which can be chosen then; empty for none or several."""
    users = list(plan.steps.filter(password=True).exclude(outcome=StepOutcome.DONE).values_list("user", flat=True)[:2])
    return users[0] if len(users) == 1 else ""


def apply(
    actor: Actor,
    plan: Plan,
    confirmed: str | None = "",
    *,
    in_background: bool = True,
    on_page: bool = False,
    password: str = "",
) -> AppliedPlan:
    """Apply a plan, or go on with one that stopped. Long ones go on in a job, unless `in_background` is False.

    `confirmed` is the name that was typed; None where nobody is to be asked. `password`: see `gets_password`.

    Raises RefusedError (403), UnconfirmedError, and ActRefusedError where the plan is stale or the broker is away.
    """
    expected = confirmation(plan, on_page=on_page)
    if expected and confirmed is not None and confirmed.strip() != expected.strip():
        raise UnconfirmedError(f"This change needs a confirmation. Type {expected} to confirm. Nothing changed.")
    if password and not gets_password(plan):
        raise ActRefusedError("A password can be chosen for one user at a time. Nothing changed.")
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
                lease = plan_runner.claim(plan, actor.who)
            calls = plan.steps.filter(follows=False).exclude(outcome=StepOutcome.DONE)
            long = in_background and calls.count() > AT_ONCE
            try:
                # Only whoever asked can be shown passwords, so these steps are never left to a job.
                result = plan_runner.run(plan, lease, passwords_only=long, password=password)
            except BrokerError as error:
                lease.release(ended_ms=leases.now_ms())
                raise _StoppedError(str(error)) from error
            applied.passwords = result.passwords
            if long and not result.problem:
                with transaction.atomic():
                    job = jobs.queue(plan, actor.who)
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
