"""The one way in which an operation reaches a broker: count, check the confirmation, record, then send."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from typing import Final, Self

from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.operations.calls import Change, OperationCalls, OutcomeUnknownError, may_have_arrived, state_of
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation, Step, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, redacted
from dashboard.accounts.models import AuditStep
from dashboard.accounts.undo_log import UndoStep, seal_undo, unseal_undo
from dashboard.acting.messages import refuse_while_replayed
from dashboard.confirmations.allowance import Allowance
from dashboard.confirmations.preview import Loss
from dashboard.queries.operations.losses import count_with
from dashboard.queries.operations.queue_counter import QueueCounter

State = AuditStep.State
# How long a step waits to see its change after a request got no response.
CHECK_FOR_S: Final = 3.0
# These exist or don't: nobody can change their settings.
_UNCHANGEABLE: Final = frozenset({"queue", "exchange", "binding", "replica"})
_INTERRUPTED: Final = "Outcome unknown: Warren was interrupted during this step, and did not repeat it."

logger = logging.getLogger(__name__)


class UnverifiedChangeError(OutcomeUnknownError):
    """A change that has not shown up yet. It is made once its object's state differs from `state_before`.

    `state_before` is "" if reading the object can't show the change.
    """

    def __init__(self, cause: BrokerError, state_before: str) -> None:
        super().__init__(cause)
        self.state_before = state_before


class StepRunner:
    """Runs the steps of one audit entry, each at its own position. The caller has checked the user's permission."""

    def __init__(
        self, broker: Broker, entry_id: int, allowance: Allowance, counter: QueueCounter | None = None
    ) -> None:
        """Pass the counter of the preview, if there is one: it has already waited for new statistics."""
        self.broker = broker
        self.entry_id = entry_id
        self.allowance = allowance
        self.counter = counter or QueueCounter(broker, patient=True)
        self.calls: OperationCalls = self.counter.calls

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.counter.close()

    def run(self, position: int, step: Step, *, with_undo: bool = True) -> AuditStep:
        """Run a step, unless its position was recorded before. Return its row.

        Raises InvalidValuesError, ActRefusedError (also MoreThanConfirmedError) and BrokerError (also NotFoundError
        if there is nothing to delete, and UnverifiedChangeError).
        """
        row = AuditStep.objects.filter(entry=self.entry_id, position=position).first()
        if row is not None:
            return self._resume(row, step) if row.state == State.STARTED else row
        change = self.calls.prepare(step)
        refuse_unsafe(self.broker, change)
        undo = self.calls.plan_undo(change).steps if with_undo else ()
        # The count comes last, so that as little time as possible passes before the call.
        losses, deleted = self._check(step)
        row = self.record_undo(position, change.subject, undo, deleted_messages=deleted)
        try:
            self._send(change, losses, row)
        except OutcomeUnknownError as error:
            self._verify(change, step, row, error)
        except BrokerError:
            row.delete()
            raise
        return self._finish(row)

    def attempt(
        self, position: int, step: Step, explain: Callable[[BrokerError], str], *, with_undo: bool = True
    ) -> tuple[AuditStep, bool]:
        """Run a step and record a failure instead of raising it. Also return whether the broker is still reachable."""
        reachable = True
        try:
            return self.run(position, step, with_undo=with_undo), True
        except OutcomeUnknownError:
            return AuditStep.objects.get(entry=self.entry_id, position=position), True
        except BrokerError as error:
            gone = isinstance(error, NotFoundError) and OPERATIONS[step.operation].deletes
            state, problem = (State.GONE, "") if gone else (State.FAILED, explain(error))
            reachable = not isinstance(error, UnreachableError)
        except (ActRefusedError, InvalidValuesError) as error:
            state, problem = State.FAILED, str(error)
        defaults = {"subject": _subject(subject_of(step.values)), "state": state, "problem": redacted(problem)}
        row, _ = AuditStep.objects.update_or_create(entry_id=self.entry_id, position=position, defaults=defaults)
        return row, reachable

    def record_undo(
        self, position: int, subject: str, undo: Sequence[Step], *, deleted_messages: int | None = 0
    ) -> AuditStep:
        """Record a step before it is sent. If its position was recorded before a crash, that first record stays."""
        defaults = {
            "subject": _subject(subject),
            "sealed_undo": seal_undo([UndoStep(step) for step in undo]),
            "deleted_messages": deleted_messages,
        }
        return AuditStep.objects.get_or_create(entry_id=self.entry_id, position=position, defaults=defaults)[0]

    def finish(self, position: int) -> AuditStep:
        """Record that the step at a position was done."""
        return self._finish(AuditStep.objects.get(entry=self.entry_id, position=position))

    def _finish(self, row: AuditStep) -> AuditStep:
        """Also record how the step left each object, so that undo doesn't overwrite a later change."""
        undo = [entry.step for entry in unseal_undo(row)]
        try:
            row.sealed_undo = seal_undo([UndoStep(step, self._left_as(step)) for step in undo])
        except BrokerError as error:
            logger.warning("Undoing entry %s will not notice later changes: %s", self.entry_id, error.sentence)
        row.state, row.problem = State.DONE, ""
        row.save()
        return row

    def _left_as(self, step: Step) -> str:
        return "" if OPERATIONS[step.operation].kind in _UNCHANGEABLE else self.calls.state(step)

    def _check(self, step: Step) -> tuple[tuple[Loss, ...], int | None]:
        """Return what a step destroys, and the total. Raises MoreThanConfirmedError."""
        try:
            losses = count_with(self.counter, [step])
        except BrokerError:
            if not self.allowance.unlimited:
                raise
            # An unchecked call counts only to report the number.
            return (), None
        self.allowance.check(losses)
        counts = [loss.messages for loss in losses]
        return losses, None if None in counts else sum(filter(None, counts))

    def _send(self, change: Change, losses: Sequence[Loss], row: AuditStep) -> None:
        name, record = change.operation.name, change.record or {}
        # AMQP returns the exact number of purged messages.
        can_count = name == "queue.purge" and record.get("type") != "stream" and not record.get("exclusive")
        if can_count and (channel := self.counter.channel(change.values["vhost"])) is not None:
            try:
                row.deleted_messages = channel.purge(change.values["name"].encode())
            except BrokerError as error:
                if may_have_arrived(error):
                    raise OutcomeUnknownError(error) from error
                raise
            return
        # Only classic queues support this. RabbitMQ then refuses if a message arrives after the count.
        only_if_empty = name == "queue.delete" and record.get("type") == "classic"
        only_if_empty = only_if_empty and [self.allowance.limit_for(loss) for loss in losses] == [0]
        self.calls.send(change, {"if-empty": "true"} if only_if_empty else None)

    def _verify(self, change: Change, step: Step, row: AuditStep, error: OutcomeUnknownError) -> None:
        """Return if a change that got no response shows up soon. Otherwise raise UnverifiedChangeError."""
        row.state, row.problem = State.UNKNOWN, error.sentence
        row.save()
        before = state_of(change.operation, change.record) if is_verifiable(change.operation) else ""
        deadline = time.monotonic() + CHECK_FOR_S
        while before and time.monotonic() < deadline:
            if has_changed(self.calls, step, before):
                return
            time.sleep(0.5)
        raise UnverifiedChangeError(error, before) from error

    def _resume(self, row: AuditStep, step: Step) -> AuditStep:
        """Settle a step during which Warren was killed. One that can destroy messages is never sent twice."""
        operation = OPERATIONS[step.operation]
        try:
            change = self.calls.prepare(step)
        except NotFoundError:
            return self._finish(row)
        if operation.loses_messages or not operation.undo or count_with(self.counter, [step]):
            row.state, row.problem = State.UNKNOWN, _INTERRUPTED
            row.save()
            return row
        self.calls.send(change)
        return self._finish(row)


def is_verifiable(operation: Operation) -> bool:
    """Return whether reading an operation's object shows that it was done. A purge or a restart leaves no trace."""
    return bool(operation.undo) or operation.name in {"user.delete", "connection.close", "feature_flag.enable"}


def has_changed(calls: OperationCalls, step: Step, state_before: str) -> bool:
    """Return whether a step's object has changed. False if the broker can't be read now."""
    try:
        return calls.state(step) != state_before
    except BrokerError as error:
        logger.info("The outcome of %s is still unknown: %s", step.operation, error.sentence)
        return False


def refuse_unsafe(broker: Broker, change: Change) -> None:
    """Raise ActRefusedError for a change that would break a running replay or lock Warren out."""
    operation, values = change.operation, change.values
    if operation.loses_messages:
        refuse_while_replayed(broker, values["vhost"], values["name"])
    if operation.kind == "user" and values["name"] in {broker.username, broker.acting_username}:
        raise ActRefusedError(f"Warren signs in as {values['name']}. Change this user under Access.")


def _subject(subject: str) -> str:
    return str(redacted(subject))[:255]
