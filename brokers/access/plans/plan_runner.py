"""Applying a plan: step by step, each outcome written at once, so that a crash leaves it known what was done."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from django.db.models import Q

from brokers import leases
from brokers.access import history
from brokers.access.models import AccessChange, Plan, PlanState, PlanStep, StepOutcome
from brokers.access.plans.calls import carry_out, make_password
from brokers.access.plans.drafts import deleted_digests
from brokers.access.plans.plan_storage import edits_in, fingerprint_now, preview_in, step_in
from brokers.access.plans.steps import PlannedChange
from brokers.access.records import Key, RecordKind, Records, Value, same
from brokers.access.state import record_now, records_now, state_of
from brokers.leases import Lease
from brokers.rabbitmq.errors import (
    BrokerError,
    ErrorKind,
    ForbiddenError,
    ServerSideError,
    UnauthorisedError,
    UnreachableError,
    quoted,
)
from brokers.registry.connections import acting_client

# After that another process may go on with a plan whose process died.
LEASE_MS: Final = 70_000
_RETRY_S: Final = 1.0
# After these the broker surely did nothing.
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
    """A plan can't be applied as things stand. The message is a sentence."""


class StaleError(PlanError):
    """The broker changed since the plan was made."""


@dataclass
class RunResult:
    """What came of a run. Passwords by user, to be shown once; `problem` says why it stopped before its end."""

    passwords: dict[str, str] = field(default_factory=dict, repr=False)
    problem: str = ""


def current_state(plan: Plan) -> PlanState:
    """Return where a plan stands: one whose process died has stopped, whatever its row says."""
    if plan.state != PlanState.APPLYING or (plan.job is not None and plan.job.is_live):
        return PlanState(plan.state)
    now = leases.now_ms()
    is_leased = now < plan.claimed_until_ms <= now + 2 * LEASE_MS
    return PlanState.APPLYING if is_leased else PlanState.STOPPED


def claim(plan: Plan, by_whom: str) -> Lease:
    """Take a plan to apply it, or to go on with it. Raises PlanError, StaleError and BrokerError."""
    state = current_state(plan)
    if state is PlanState.APPLIED:
        raise PlanError("This plan has already been applied.")
    if state is PlanState.PLANNED:
        _check_fresh(plan)
    elif state is PlanState.STOPPED:
        _check_deleted(plan)
    lease = None
    if state is not PlanState.APPLYING:
        rows = Plan.objects.filter(pk=plan.pk)
        changes = {"state": PlanState.APPLYING, "applied_by": by_whom[:150], "ended_ms": None, "sentence": ""}
        first = {"applied_ms": leases.now_ms()} if plan.applied_ms is None else {}
        lease = leases.take(rows, LEASE_MS, where=Q(state=plan.state), **changes, **first)
    if lease is None:
        raise PlanError("This plan is being applied.")
    plan.refresh_from_db()
    return lease


def take_over(plan: Plan) -> Lease:
    """Take a plan for the job that has it. Who had it before died, or notices before its next step."""
    lease = Lease(Plan.objects.filter(pk=plan.pk), secrets.token_hex(8), LEASE_MS)
    lease.row.update(claim=lease.token, claimed_until_ms=leases.now_ms() + LEASE_MS, state=PlanState.APPLYING)
    return lease


def _check_fresh(plan: Plan) -> None:
    try:
        now = fingerprint_now(plan.broker, edits_in(plan))
    except BrokerError:
        raise
    except Exception as error:
        if not hasattr(error, "sentence"):
            raise
        raise StaleError(
            f"The broker has changed since this plan was created. {error.sentence} Create a new plan."
        ) from error
    if now != plan.fingerprint:
        raise StaleError(
            "The broker has changed since this plan was created, so nothing was applied. Create a new plan."
        )


def _check_deleted(plan: Plan) -> None:
    """Raise StaleError where a user or vhost that is still to be deleted has something else than what was agreed to."""
    gone = plan.steps.filter(after__isnull=True)
    rows = gone.filter(kind__in=[RecordKind.USER, RecordKind.VHOST]).exclude(outcome=StepOutcome.DONE)
    if not (steps := [step_in(row) for row in rows]):
        return
    state = state_of(plan.broker)
    agreed, now = preview_in(plan).deleted, deleted_digests(steps, state.access)
    for vhost, digest in now.items():
        if vhost in state.access.vhosts and agreed.get(vhost) != digest:
            raise StaleError(
                f"The queues or exchanges in vhost {quoted(vhost)} have changed since this plan was created, so "
                "the remaining changes were not applied. Create a new plan."
            )
    listed = {step.key: step.change.before for step in map(step_in, gone)}
    deleted = {step.key for step in steps}
    for key, value in state.records.items():
        owners = {Key(RecordKind.USER, key.user), Key(RecordKind.VHOST, vhost=key.vhost)} & deleted
        if owners and key not in deleted and not same(key, value, listed.get(key)):
            owner = min(owners)
            raise StaleError(
                f"The permissions or limits of {owner.kind} {quoted(owner.user or owner.vhost)} have changed "
                "since this plan was created, so the remaining changes were not applied. Create a new plan."
            )


def run(
    plan: Plan,
    lease: Lease,
    before_delete: Callable[[Key], None],
    *,
    passwords_only: bool = False,
    password: str = "",
    patience_s: float = 0,
    check: Callable[[int], None] = lambda _done: None,
) -> RunResult:
    """Carry out the steps that are not done yet.

    Where the broker is away for longer than `patience_s`, the run ends and says so. `check` is called with the number
    of finished steps before each, and may raise. `password`: the new one of the plan's only user that gets one, empty
    where it is made. `before_delete` is called right before a user or vhost is deleted, and may raise PlanError.
    """
    rows = plan.steps.filter(follows=False).exclude(outcome=StepOutcome.DONE).order_by("number")
    return _Run(plan, lease, patience_s, check, password, before_delete).go(
        rows.filter(password=True) if passwords_only else rows
    )


def finish(plan: Plan, lease: Lease, problem: str = "") -> None:
    """Read back what the broker has now, and write where the plan stands. Gives the lease back."""
    if not lease.renew():
        # Another process goes on with it, and will do this.
        plan.refresh_from_db()
        return
    records = None
    try:
        records = records_now(plan.broker)
    except BrokerError as error:
        problem = problem or f"The changes could not be verified: {error.sentence}"
    if records is not None:
        _read_back(plan, records)
        noted = AccessChange.objects.filter(plan=plan, password=True).values("user")
        passwords = plan.steps.filter(password=True, outcome=StepOutcome.DONE).exclude(user__in=noted)
        history.record(plan.broker, records, plan=plan, passwords=[step_in(row).key for row in passwords])
    total, done = plan.steps.count(), plan.steps.filter(outcome=StepOutcome.DONE).count()
    sentence = f"{done:,} of {total:,} changes applied." if done < total else f"{_changes(total)} applied."
    state = PlanState.APPLIED if done == total else PlanState.STOPPED
    lease.release(state=state, sentence=f"{sentence} {problem}".strip(), ended_ms=leases.now_ms())
    plan.refresh_from_db()


def _read_back(plan: Plan, records: Records) -> None:
    """Hold each step against what the broker has; what it did by itself counts as done with the others."""
    now = leases.now_ms()
    done: list[int] = []
    undone: list[int] = []
    for row in plan.steps.exclude(outcome=StepOutcome.FAILED).filter(Q(outcome=StepOutcome.DONE) | Q(follows=True)):
        step = step_in(row)
        (done if same(step.key, records.get(step.key), step.change.after) else undone).append(row.pk)
    for some in _batches(done):
        plan.steps.filter(pk__in=some, follows=True).update(outcome=StepOutcome.DONE, at_ms=now)
    for some in _batches(undone):
        sentence = "The broker now has a different value."
        plan.steps.filter(pk__in=some, outcome=StepOutcome.DONE).update(outcome=StepOutcome.FAILED, sentence=sentence)


class _Run:
    def __init__(
        self,
        plan: Plan,
        lease: Lease,
        patience_s: float,
        check: Callable[[int], None],
        password: str,
        before_delete: Callable[[Key], None],
    ) -> None:
        self.plan, self.lease, self.patience_s, self.check, self.password = plan, lease, patience_s, check, password
        self.before_delete = before_delete
        self.client = acting_client(plan.broker)
        self.begun = False
        self.was_away = False
        self.result = RunResult()

    def go(self, rows: Iterable[PlanStep]) -> RunResult:
        waiting = list(rows)
        try:
            while waiting:
                self._all(waiting)
                waiting = self._lost() if self.was_away else []
        except BrokerError as error:
            self.result.problem = f"{error.sentence} {error.remedy}".strip()
        except PlanError as error:
            # Passwords that were made before are shown all the same.
            self.result.problem = str(error)
        return self.result

    def _all(self, rows: Iterable[PlanStep]) -> None:
        done = self._done()
        for row in rows:
            self.check(done)
            if not self.lease.renew():
                raise PlanError("Another process has taken over this plan.")
            self._patiently(row)
            done += 1

    def _lost(self) -> list[PlanStep]:
        """Return the steps that a broker forgot: one that is killed may lose what it confirmed last."""
        self.was_away = False
        records = records_now(self.plan.broker)
        rows = self.plan.steps.filter(outcome=StepOutcome.DONE, follows=False).order_by("number")
        return [row for row in rows if self._is_lost(step_in(row), records)]

    def _is_lost(self, step: PlannedChange, records: Records) -> bool:
        # Nobody can see whether a new password is still there.
        return (
            step.key.user in self.result.passwords
            if step.password
            else not same(step.key, records.get(step.key), step.change.after)
        )

    def _done(self) -> int:
        return self.plan.steps.filter(outcome=StepOutcome.DONE).count()

    def _patiently(self, row: PlanStep) -> None:
        """Do one step; while the broker is away, wait for it, and then look what it has. Raises BrokerError."""
        ends = time.monotonic() + self.patience_s
        while True:
            try:
                self._begin()
                self._step(row)
            except (UnreachableError, ServerSideError):
                self.was_away = True
                if time.monotonic() > ends:
                    raise
                time.sleep(_RETRY_S)
                self.check(self._done())
                self.lease.renew()
            else:
                return

    def _begin(self) -> None:
        """Note what others changed until now, since that is not this plan's doing. Raises BrokerError."""
        if not self.begun:
            began_ms = leases.now_ms()
            history.record(self.plan.broker, records_now(self.plan.broker), began_ms=began_ms)
            self.begun = True

    def _step(self, row: PlanStep) -> None:
        step = step_in(row)
        # Others may edit the broker while a long plan is at work, so each record is read right before it is written.
        now = record_now(self.client, step.key)
        if same(step.key, now, step.change.after) and not step.password:
            self._write(row, StepOutcome.DONE)
            return
        sent_ms = None if row.outcome == StepOutcome.FAILED else row.at_ms
        if step.password and step.change.before is None and now is not None and sent_ms is None:
            self._write(row, StepOutcome.FAILED, "Someone else added this user, so its password was not changed.")
            return
        # With a password, a user that is there already may have been made by this step before a crash.
        if not same(step.key, now, step.change.before) and not same(step.key, now, step.change.after):
            self._write(row, StepOutcome.FAILED, "Skipped because someone else changed this setting in the meantime.")
            return
        self._carry_out(row, step, now, sent_ms)

    def _carry_out(self, row: PlanStep, step: PlannedChange, now: Value | None, sent_ms: int | None) -> None:
        if step.key.kind in {RecordKind.USER, RecordKind.VHOST} and step.change.after is None:
            self.before_delete(step.key)
        password = (self.password or make_password()) if step.password else None
        if password is not None:
            _note_sent(row, leases.now_ms())
        try:
            carry_out(self.client, step, now, password)
        except (UnreachableError, ServerSideError, ForbiddenError, UnauthorisedError) as error:
            if password is not None and error.kind in _NOT_DONE:
                _note_sent(row, sent_ms)
            raise
        except BrokerError as error:
            self._write(row, StepOutcome.FAILED, error.sentence)
            return
        if password is not None:
            self.result.passwords[step.key.user] = password
            if step.change.before is not None:
                # Nobody can read it back later.
                history.note_password(self.plan, step.key, now)
        self._write(row, StepOutcome.DONE)

    def _write(self, row: PlanStep, outcome: StepOutcome, sentence: str = "") -> None:
        PlanStep.objects.filter(pk=row.pk).update(
            outcome=outcome, sentence=sentence, at_ms=leases.now_ms(), by_whom=self.plan.applied_by
        )


def _note_sent(row: PlanStep, at_ms: int | None) -> None:
    """Write down that a step's call is being sent: if its answer never comes, the user there may be this plan's."""
    row.outcome, row.sentence, row.at_ms = StepOutcome.NONE, "", at_ms
    row.save(update_fields=["outcome", "sentence", "at_ms"])


def _batches(ids: list[int]) -> Iterable[list[int]]:
    return (ids[first : first + 500] for first in range(0, len(ids), 500))


def _changes(number: int) -> str:
    return "1 change" if number == 1 else f"{number:,} changes"
