"""Applies a plan step by step, saving each outcome immediately so that it survives a crash."""

import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import batched
from typing import Final

import msgspec
from django.db.models import Q

from brokers.access import history
from brokers.access.models import OUTDATED, AccessChange, Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.calls import execute_step, generate_password
from brokers.access.plans.connection_check import Closer, check_connections
from brokers.access.plans.drafts import hash_contents_of_vhosts_to_delete
from brokers.access.plans.plan_storage import (
    fetch_current_plan_fingerprint,
    load_plan_edits,
    load_plan_preview,
    load_planned_change,
)
from brokers.access.plans.steps import PlannedChange
from brokers.access.records import Key, RecordKind, Records, Value, is_same_value
from brokers.access.signals import plan_finished
from brokers.access.state import fetch_access_state, fetch_record, fetch_records
from brokers.core import clock, leases
from brokers.core.leases import Lease
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import (
    BrokerError,
    ErrorKind,
    ForbiddenError,
    ServerSideError,
    UnauthorizedError,
    UnreachableError,
    quote_name,
)
from brokers.rabbitmq.http.client import Client
from brokers.registry.connections import get_management_user_client

# After this long, another process may resume a plan whose process died.
LEASE_MS: Final = 70_000
_RETRY_S: Final = 1.0
_IDS_PER_QUERY: Final = 500
# After these errors, the request certainly had no effect.
_NOT_DONE: Final = frozenset(
    {
        ErrorKind.DNS,
        ErrorKind.REFUSED,
        ErrorKind.NO_ROUTE,
        ErrorKind.CONNECT_TIMEOUT,
        ErrorKind.UNAUTHORISED,
        ErrorKind.FORBIDDEN,
    }
)


class PlanError(Exception):
    """The plan can't be applied in its current state."""


class StalePlanError(PlanError):
    """The broker has changed since the plan was created."""


@dataclass
class PlanRunResult:
    """`passwords` maps users to new passwords, which are shown once. `problem` says why the run stopped early."""

    passwords: dict[str, str] = field(default_factory=dict, repr=False)
    problem: str = ""


def get_plan_state(plan: Plan) -> PlanState:
    """Return the plan's state, treating a plan whose process died as stopped."""
    if plan.state != PlanState.APPLYING or (plan.job is not None and plan.job.is_live):
        return PlanState(plan.state)
    now = clock.now_ms()
    is_leased = now < plan.claimed_until_ms <= now + 2 * LEASE_MS
    return PlanState.APPLYING if is_leased else PlanState.STOPPED


def claim_plan(plan: Plan, by_whom: str) -> Lease:
    """Acquire the lease to apply or resume a plan. Raises PlanError, StalePlanError or BrokerError."""
    state = get_plan_state(plan)
    if state is PlanState.APPLIED:
        raise PlanError("This plan has already been applied.")
    if state is PlanState.PLANNED:
        require_up_to_date_plan(plan)
    elif state is PlanState.STOPPED:
        _raise_if_objects_to_delete_changed(plan)
    lease = None
    if state is not PlanState.APPLYING:
        rows = Plan.objects.filter(pk=plan.pk)
        changes = {"state": PlanState.APPLYING, "applied_by": by_whom[:150], "ended_ms": None, "detail": ""}
        first = {"applied_ms": clock.now_ms()} if plan.applied_ms is None else {}
        lease = leases.acquire_lease(
            rows, LEASE_MS, where=Q(state=plan.state, fingerprint=plan.fingerprint), **changes, **first
        )
    if lease is None:
        raise PlanError("This plan is being applied.")
    plan.refresh_from_db()
    return lease


def take_over_plan(plan: Plan) -> Lease:
    """Acquire the lease for a background job, even if it is held. The previous holder stops before its next step."""
    lease = Lease(Plan.objects.filter(pk=plan.pk), secrets.token_hex(8), LEASE_MS)
    lease.row.update(claim=lease.token, claimed_until_ms=clock.now_ms() + LEASE_MS, state=PlanState.APPLYING)
    return lease


def require_up_to_date_plan(plan: Plan) -> None:
    """Raise StalePlanError if the plan no longer matches the broker or its review. Raises BrokerError."""
    if plan.fingerprint == OUTDATED:
        raise StalePlanError("The review’s decisions have changed since this plan was created. Refresh the plan.")
    try:
        now = fetch_current_plan_fingerprint(plan.broker, load_plan_edits(plan))
    except BrokerError:
        raise
    except Exception as error:
        if not hasattr(error, "detail"):
            raise
        raise StalePlanError(
            f"The broker has changed since this plan was created. {error.detail} Create a new plan."
        ) from error
    if now != plan.fingerprint:
        remedy = "Refresh the plan." if hasattr(plan, "trial") else "Create a new plan."
        raise StalePlanError(f"The broker has changed since this plan was created, so nothing was applied. {remedy}")


def _raise_if_objects_to_delete_changed(plan: Plan) -> None:
    """Raise StalePlanError if the plan would delete a user or vhost that has changed since the preview."""
    gone = plan.steps.filter(after__isnull=True)
    rows = gone.filter(kind__in=[RecordKind.USER, RecordKind.VHOST]).exclude(outcome=StepOutcome.DONE)
    if not (steps := [load_planned_change(row) for row in rows]):
        return
    state = fetch_access_state(plan.broker)
    agreed, now = load_plan_preview(plan).deleted, hash_contents_of_vhosts_to_delete(steps, state.access)
    for vhost, digest in now.items():
        if vhost in state.access.vhosts and agreed.get(vhost) != digest:
            raise StalePlanError(
                f"The queues or exchanges in vhost {quote_name(vhost)} have changed since this plan was created, so "
                "the remaining changes were not applied. Create a new plan."
            )
    listed = {step.key: step.change.before for step in map(load_planned_change, gone)}
    deleted = {step.key for step in steps}
    for key, value in state.records.items():
        owners = {Key(RecordKind.USER, key.user), Key(RecordKind.VHOST, vhost=key.vhost)} & deleted
        if owners and key not in deleted and not is_same_value(key, value, listed.get(key)):
            owner = min(owners)
            raise StalePlanError(
                f"The permissions or limits of {owner.kind} {quote_name(owner.user or owner.vhost)} have changed "
                "since this plan was created, so the remaining changes were not applied. Create a new plan."
            )


def run_plan(
    plan: Plan,
    lease: Lease,
    before_delete: Callable[[Key], None],
    *,
    passwords_only: bool = False,
    password: str = "",
    patience_s: float = 0,
    check: Callable[[int], None] = lambda _done: None,
) -> PlanRunResult:
    """Run the remaining steps of a plan.

    - `patience_s`: how long to wait for an unreachable broker before stopping.
    - `password`: the password to use if the plan changes only one user's password. By default, passwords are generated.
    - `check`: a callback that runs before each step and receives the number of finished steps.
    - `before_delete`: a callback that runs just before a user or vhost is deleted.

    Either callback may raise an exception to stop the run.
    """
    rows = plan.steps.filter(follows=False).exclude(outcome=StepOutcome.DONE).order_by("number")
    client = get_management_user_client(plan.broker)
    runner = _PlanRunner(plan, lease, client, patience_s, check, password, before_delete)
    return runner.execute(rows.filter(password=True) if passwords_only else rows)


def finish_plan(plan: Plan, lease: Lease, problem: str, close: Closer, *, closes_all: bool) -> None:
    """Verify the changes and the affected connections, save the plan's final state, and release the lease.

    Revoked connections are passed to `close` first. With `closes_all`, so are the other affected ones.
    """
    if not lease.renew():
        # Another process has taken over the plan and will finish it.
        plan.refresh_from_db()
        return
    records = None
    try:
        records = fetch_records(plan.broker)
    except BrokerError as error:
        problem = problem or f"The changes could not be verified: {error.detail}"
    if records is not None:
        _verify_steps_took_effect(plan, records)
        noted = AccessChange.objects.filter(plan=plan, password=True).values("user")
        passwords = plan.steps.filter(password=True, outcome=StepOutcome.DONE).exclude(user__in=noted)
        history.record_access_changes(
            plan.broker, records, plan=plan, passwords=[load_planned_change(row).key for row in passwords]
        )
    total, done = plan.steps.count(), plan.steps.filter(outcome=StepOutcome.DONE).count()
    if done < total:
        detail = f"{done:,} of {total:,} changes applied."
    else:
        detail = f"{format_count_with_noun(total, 'change')} applied."
    state = PlanState.APPLIED if done == total else PlanState.STOPPED
    applied = map(load_planned_change, plan.steps.filter(outcome=StepOutcome.DONE))
    check = check_connections(plan.broker, applied, close, lease.renew, closes_all=closes_all)
    detail = " ".join(filter(None, (detail, problem, check.summary if check else "")))
    lease.release(state=state, detail=detail, connection_check=msgspec.to_builtins(check), ended_ms=clock.now_ms())
    plan.refresh_from_db()
    plan_finished.send(Plan, plan=plan)


def _verify_steps_took_effect(plan: Plan, records: Records) -> None:
    """Update the outcome of each finished step, and of the changes that RabbitMQ makes as side effects."""
    now = clock.now_ms()
    done: list[int] = []
    undone: list[int] = []
    for row in plan.steps.exclude(outcome=StepOutcome.FAILED).filter(Q(outcome=StepOutcome.DONE) | Q(follows=True)):
        step = load_planned_change(row)
        (done if is_same_value(step.key, records.get(step.key), step.change.after) else undone).append(row.pk)
    for some in batched(done, _IDS_PER_QUERY, strict=False):
        plan.steps.filter(pk__in=some, follows=True).update(outcome=StepOutcome.DONE, at_ms=now)
    for some in batched(undone, _IDS_PER_QUERY, strict=False):
        detail = "The broker now has a different value."
        plan.steps.filter(pk__in=some, outcome=StepOutcome.DONE).update(outcome=StepOutcome.FAILED, detail=detail)


@dataclass
class _PlanRunner:
    plan: Plan
    lease: Lease
    client: Client
    patience_s: float
    check: Callable[[int], None]
    password: str = field(repr=False)
    before_delete: Callable[[Key], None]
    begun: bool = False
    was_away: bool = False
    result: PlanRunResult = field(default_factory=PlanRunResult)

    def execute(self, rows: Iterable[PlanStep]) -> PlanRunResult:
        waiting = list(rows)
        try:
            while waiting:
                self._run_steps(waiting)
                waiting = self._find_done_steps_missing_on_broker() if self.was_away else []
        except BrokerError as error:
            self.result.problem = f"{error.detail} {error.remedy}".strip()
        except PlanError as error:
            # Return normally so that passwords generated so far are still shown.
            self.result.problem = str(error)
        return self.result

    def _run_steps(self, rows: Iterable[PlanStep]) -> None:
        done = self._count_done_steps()
        for row in rows:
            self.check(done)
            if not self.lease.renew():
                raise PlanError("Another process has taken over this plan.")
            self._run_step_with_retries(row)
            done += 1

    def _find_done_steps_missing_on_broker(self) -> list[PlanStep]:
        """A broker that is killed may lose its latest writes."""
        self.was_away = False
        records = fetch_records(self.plan.broker)
        rows = self.plan.steps.filter(outcome=StepOutcome.DONE, follows=False).order_by("number")
        return [row for row in rows if self._is_change_missing_on_broker(load_planned_change(row), records)]

    def _is_change_missing_on_broker(self, step: PlannedChange, records: Records) -> bool:
        if step.password:
            # A password can't be read back, so assume that it was lost.
            return step.key.user in self.result.passwords
        return not is_same_value(step.key, records.get(step.key), step.change.after)

    def _count_done_steps(self) -> int:
        return self.plan.steps.filter(outcome=StepOutcome.DONE).count()

    def _run_step_with_retries(self, row: PlanStep) -> None:
        """Run one step, retrying while the broker is unavailable. Raises BrokerError."""
        ends = clock.monotonic() + self.patience_s
        while True:
            try:
                self._record_changes_made_before_plan()
                self._run_step(row)
            except UnreachableError, ServerSideError:
                self.was_away = True
                if clock.monotonic() > ends:
                    raise
                clock.sleep(_RETRY_S)
                self.check(self._count_done_steps())
                self.lease.renew()
            else:
                return

    def _record_changes_made_before_plan(self) -> None:
        """Record earlier changes once, so that the history doesn't attribute them to this plan. Raises BrokerError."""
        if not self.begun:
            began_ms = clock.now_ms()
            history.record_access_changes(self.plan.broker, fetch_records(self.plan.broker), began_ms=began_ms)
            self.begun = True

    def _run_step(self, row: PlanStep) -> None:
        step = load_planned_change(row)
        # Others may edit the broker during a long plan, so each record is read just before it is written.
        now = fetch_record(self.client, step.key)
        if is_same_value(step.key, now, step.change.after) and not step.password:
            self._save_outcome(row, StepOutcome.DONE)
            return
        sent_ms = None if row.outcome == StepOutcome.FAILED else row.at_ms
        if step.password and step.change.before is None and now is not None and sent_ms is None:
            self._save_outcome(
                row, StepOutcome.FAILED, "Someone else added this user, so its password was not changed."
            )
            return
        # If the step sets a password, an existing user may have been created by this step before a crash.
        if not is_same_value(step.key, now, step.change.before) and not is_same_value(step.key, now, step.change.after):
            self._save_outcome(
                row, StepOutcome.FAILED, "Skipped because someone else changed this setting in the meantime."
            )
            return
        self._apply_change(row, step, now, sent_ms)

    def _apply_change(self, row: PlanStep, step: PlannedChange, now: Value | None, sent_ms: int | None) -> None:
        if step.key.kind in {RecordKind.USER, RecordKind.VHOST} and step.change.after is None:
            self.before_delete(step.key)
        password = (self.password or generate_password()) if step.password else None
        if password is not None:
            _mark_request_sent(row, clock.now_ms())
        try:
            execute_step(self.client, step, now, password)
        except (UnreachableError, ServerSideError, ForbiddenError, UnauthorizedError) as error:
            if password is not None and error.kind in _NOT_DONE:
                _mark_request_sent(row, sent_ms)
            raise
        except BrokerError as error:
            self._save_outcome(row, StepOutcome.FAILED, error.detail)
            return
        if password is not None:
            self.result.passwords[step.key.user] = password
            if step.change.before is not None:
                # A password change can't be detected later, so record it now.
                history.record_password_change(self.plan.broker, step.key, now, self.plan)
        self._save_outcome(row, StepOutcome.DONE)

    def _save_outcome(self, row: PlanStep, outcome: StepOutcome, detail: str = "") -> None:
        PlanStep.objects.filter(pk=row.pk).update(
            outcome=outcome, detail=detail, at_ms=clock.now_ms(), by_whom=self.plan.applied_by
        )


def _mark_request_sent(row: PlanStep, at_ms: int | None) -> None:
    """Call this before sending. If no response arrives, the record shows that the step may have taken effect."""
    row.outcome, row.detail, row.at_ms = StepOutcome.NONE, "", at_ms
    row.save(update_fields=["outcome", "detail", "at_ms"])
