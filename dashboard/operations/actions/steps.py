"""Runs operations on a broker. Before each one, it checks for message loss and records how to undo the operation."""

import logging
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, Self

from brokers.core import clock
from brokers.messages.index.upkeep import discard_scans
from brokers.messages.models import ScanKind
from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.operations.calls import (
    Change,
    OperationCalls,
    OutcomeUnknownError,
    compute_state_digest,
    may_have_reached_broker,
)
from brokers.rabbitmq.operations.documents import build_body_to_recreate_object, omit_unrequested_tracing
from brokers.rabbitmq.operations.operation import InvalidValuesError, Operation, Step, describe_changed_object
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.timeline.own_changes import delete_affected_object_records, record_affected_objects
from dashboard.accounts.audit import ActionRefusedError, AuditedAction, redact_secrets
from dashboard.accounts.models import AuditStep
from dashboard.accounts.undo_log import UndoStep, decrypt_undo_steps, encrypt_undo_steps
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.preview import Loss
from dashboard.common.queues.active_replay import check_no_active_replay
from dashboard.operations.actions.revocations import change_access
from dashboard.operations.queries.losses import DELETES_ON_REQUEST, count_messages_lost_by_steps
from dashboard.operations.queries.queue_counter import QueueCounter

State = AuditStep.State
# How long a step waits to see its change after a request got no response.
CHECK_FOR_S: Final = 3.0
# These objects can be created and deleted, but not edited.
_UNCHANGEABLE: Final = frozenset({"queue", "exchange", "binding", "replica"})
_WITHOUT_SETTINGS: Final = frozenset({"replica.add", "replica.delete", "vhost.protect", "vhost.unprotect"})
_INTERRUPTED: Final = "Outcome unknown: Warren was interrupted during this step, and did not repeat it."

logger = logging.getLogger(__name__)


class UnverifiedChangeError(OutcomeUnknownError):
    """A request timed out, and the requested change hasn't appeared on the broker yet.

    `state_before` is a hash of the object's state before the request. The caller can use it later to see whether the
    object has changed. It is "" for operations whose effect can't be read back from the broker.
    """

    def __init__(self, cause: BrokerError, state_before: str) -> None:
        super().__init__(cause)
        self.state_before = state_before


class StepRunner:
    """Runs operations (steps) and records each in the audit log. The caller must check the user's permission first."""

    def __init__(
        self, broker: Broker, entry_id: int, allowance: Allowance, counter: QueueCounter | None = None
    ) -> None:
        """Create a runner. To avoid counting each queue's messages twice, pass the `counter` that the preview used."""
        self.broker = broker
        self.entry_id = entry_id
        self.allowance = allowance
        self.counter = counter or QueueCounter(broker, patient=True)
        self.calls: OperationCalls = self.counter.calls
        # Additions to the result, such as what happened to the connections that lost access.
        self.notes: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.counter.close()

    def run(self, position: int, step: Step, *, with_undo: bool = True) -> AuditStep:
        """Run one broker operation and return its audit record.

        If a finished operation is already recorded at `position`, as when a job resumes, that record is returned
        instead.

        Raises InvalidValuesError, ActionRefusedError or BrokerError. In particular, a timeout can raise
        UnverifiedChangeError, and deleting an object that doesn't exist raises NotFoundError.
        """
        row = AuditStep.objects.filter(entry=self.entry_id, position=position).first()
        if row is not None:
            return self._resume_interrupted_step(row, step) if row.state == State.STARTED else row
        change = self.calls.prepare_change(step)
        check_change_is_safe(self.broker, change)
        undo = self.calls.plan_undo(change).steps if with_undo else ()
        with self.change_access([step]):
            # The count comes last, so that as little time as possible passes before the call.
            losses, deleted = self._verify_loss_was_confirmed(step)
            row = self.record_undo(position, change.object_display_name, undo, deleted_messages=deleted, change=change)
            try:
                self._send_and_wait(change, step, losses, row)
            except UnverifiedChangeError:
                raise
            except BrokerError:
                row.delete()
                delete_affected_object_records(self.entry_id, position)
                raise
        self._record_changes_in_audit_log(change, row)
        if step.operation in {"queue.purge", "queue.delete"}:
            # The scan would still show the deleted messages.
            scans = self.broker.scans.filter(vhost=change.values["vhost"], queue=change.values["name"], revision__gt=0)
            discard_scans(scans.filter(kind=ScanKind.PEEK))
        return self._mark_audit_step_done(row)

    def run_step_catching_errors(
        self, position: int, step: Step, explain: Callable[[BrokerError], str], *, with_undo: bool = True
    ) -> tuple[AuditStep, bool]:
        """Run an operation, recording any error in the audit log. Return its record and whether the broker responds."""
        reachable = True
        try:
            return self.run(position, step, with_undo=with_undo), True
        except OutcomeUnknownError:
            return AuditStep.objects.get(entry=self.entry_id, position=position), True
        except BrokerError as error:
            gone = isinstance(error, NotFoundError) and OPERATIONS[step.operation].is_delete
            state, problem = (State.GONE, "") if gone else (State.FAILED, explain(error))
            reachable = not isinstance(error, UnreachableError)
        except (ActionRefusedError, InvalidValuesError) as error:
            state, problem = State.FAILED, str(error)
        defaults = {
            "subject": _sanitize_audit_subject(describe_changed_object(step.values)),
            "state": state,
            "problem": redact_secrets(problem),
        }
        row, _ = AuditStep.objects.update_or_create(entry_id=self.entry_id, position=position, defaults=defaults)
        return row, reachable

    def record_undo(
        self,
        position: int,
        subject: str,
        undo: Sequence[Step],
        *,
        deleted_messages: int | None = 0,
        change: Change | None = None,
    ) -> AuditStep:
        """Create the audit record for an operation that is about to run, including the steps that would undo it.

        If a record already exists at `position`, it is returned unchanged.
        """
        defaults = {
            "subject": _sanitize_audit_subject(subject),
            "sealed_undo": encrypt_undo_steps([UndoStep(step) for step in undo]),
            "deleted_messages": deleted_messages,
        }
        row, is_new = AuditStep.objects.get_or_create(entry_id=self.entry_id, position=position, defaults=defaults)
        if is_new:
            record_affected_objects(self.broker, self.entry_id, position, change, undo)
        return row

    def change_access(self, steps: Sequence[Step]) -> AbstractContextManager[None]:
        return change_access(self.broker, steps, self.entry_id, self.notes.append)

    def mark_step_done(self, position: int) -> AuditStep:
        return self._mark_audit_step_done(AuditStep.objects.get(entry=self.entry_id, position=position))

    def _mark_audit_step_done(self, row: AuditStep) -> AuditStep:
        """Also store a hash of each affected object, so that an undo can tell whether it has changed since."""
        undo = [entry.step for entry in decrypt_undo_steps(row)]
        try:
            row.sealed_undo = encrypt_undo_steps([UndoStep(step, self._fetch_object_state_hash(step)) for step in undo])
        except BrokerError as error:
            logger.warning("Undoing entry %s will not notice later changes: %s", self.entry_id, error.detail)
        row.state, row.problem = State.DONE, ""
        row.save()
        return row

    def _record_changes_in_audit_log(self, change: Change, row: AuditStep) -> None:
        before: dict[str, Any] | None
        after: dict[str, Any] | None
        if change.operation.name == "queue.purge":
            purged = "unknown" if row.deleted_messages is None else row.deleted_messages
            before, after = {"ready_messages": purged}, {"ready_messages": 0}
        else:
            before, after = _get_settings_before_and_after(change)
        AuditedAction(self.entry_id).record_change(before, after, change.object_display_name)

    def _fetch_object_state_hash(self, step: Step) -> str:
        return "" if OPERATIONS[step.operation].kind in _UNCHANGEABLE else self.calls.fetch_object_hash(step)

    def _verify_loss_was_confirmed(self, step: Step) -> tuple[tuple[Loss, ...], int | None]:
        """Count the messages lost, per queue and in total. Raises MoreThanConfirmedError above the confirmed count."""
        try:
            losses = count_messages_lost_by_steps(self.counter, [step])
        except BrokerError:
            if not self.allowance.unlimited or step.operation not in DELETES_ON_REQUEST:
                raise
            # Without a confirmed limit, the count is only informational.
            return (), None
        self.allowance.check_losses_within_limits(losses)
        counts = [loss.messages for loss in losses if not loss.is_at_next_requeue]
        return losses, None if None in counts else sum(filter(None, counts))

    def _send_and_wait(self, change: Change, step: Step, losses: Sequence[Loss], row: AuditStep) -> None:
        try:
            self._send_change(change, losses, row)
        except OutcomeUnknownError as error:
            self._wait_until_change_is_applied(change, step, row, error)

    def _send_change(self, change: Change, losses: Sequence[Loss], row: AuditStep) -> None:
        name, record = change.operation.name, change.record or {}
        # AMQP returns the exact number of purged messages.
        can_count = name == "queue.purge" and record.get("type") != "stream" and not record.get("exclusive")
        if can_count and (channel := self.counter.get_channel(change.values["vhost"])) is not None:
            try:
                row.deleted_messages = channel.purge(change.values["name"].encode())
            except BrokerError as error:
                if may_have_reached_broker(error):
                    raise OutcomeUnknownError(error) from error
                raise
            return
        # Only classic queues support this. RabbitMQ then refuses if a message arrives after the count.
        only_if_empty = name == "queue.delete" and record.get("type") == "classic"
        only_if_empty = only_if_empty and [self.allowance.get_confirmed_message_count(loss) for loss in losses] == [0]
        self.calls.send(change, {"if-empty": "true"} if only_if_empty else None)

    def _wait_until_change_is_applied(
        self, change: Change, step: Step, row: AuditStep, error: OutcomeUnknownError
    ) -> None:
        """Wait briefly for a change whose request timed out. Raises UnverifiedChangeError if it doesn't appear."""
        row.state, row.problem = State.UNKNOWN, error.detail
        row.save()
        before = compute_state_digest(change.operation, change.record) if can_verify_operation(change.operation) else ""
        deadline = clock.monotonic() + CHECK_FOR_S
        while before and clock.monotonic() < deadline:
            if has_object_changed(self.calls, step, before):
                return
            clock.sleep(0.5)
        raise UnverifiedChangeError(error, before) from error

    def _resume_interrupted_step(self, row: AuditStep, step: Step) -> AuditStep:
        """Retry an operation after a crash. If that could delete messages, record an unknown outcome instead."""
        operation = OPERATIONS[step.operation]
        try:
            change = self.calls.prepare_change(step)
        except NotFoundError:
            return self._mark_audit_step_done(row)
        if operation.loses_messages or not operation.undo or count_messages_lost_by_steps(self.counter, [step]):
            row.state, row.problem = State.UNKNOWN, _INTERRUPTED
            row.save()
            return row
        with self.change_access([step]):
            self.calls.send(change)
        self._record_changes_in_audit_log(change, row)
        return self._mark_audit_step_done(row)


def _get_settings_before_and_after(change: Change) -> tuple[dict[str, Any] | None, dict[str, Any] | None]:
    """Return an object's settings before and after a change, or (None, None) if the change doesn't affect settings."""
    operation = change.operation
    is_redeclared = change.record is not None and not operation.is_delete and not operation.is_edit
    if not operation.undo or operation.name in _WITHOUT_SETTINGS or is_redeclared:
        return None, None
    # The operation that creates an object defines which fields are settings.
    creator = OPERATIONS[operation.undo] if operation.is_delete else operation
    before = None
    if change.record is not None:
        before = omit_unrequested_tracing(build_body_to_recreate_object(creator, change.record), change.body)
    before, after = (
        None if document is None else {key: value for key, value in document.items() if key not in {"name", "vhost"}}
        for document in (before, None if operation.is_delete else change.body)
    )
    return before, after


def can_verify_operation(operation: Operation) -> bool:
    """Return whether an operation's effect can be verified by querying the broker. A purge or a restart can't be."""
    return bool(operation.undo) or operation.name in {"user.delete", "connection.close", "feature_flag.enable"}


def has_object_changed(calls: OperationCalls, step: Step, state_before: str) -> bool:
    """Return whether the step's object no longer has the hash `state_before`, or False if the request fails."""
    try:
        return calls.fetch_object_hash(step) != state_before
    except BrokerError as error:
        logger.info("The outcome of %s is still unknown: %s", step.operation, error.detail)
        return False


def check_change_is_safe(broker: Broker, change: Change) -> None:
    """Raise ActionRefusedError if a change would break a running replay or remove Warren's own access to the broker."""
    operation, values = change.operation, change.values
    if operation.loses_messages:
        check_no_active_replay(broker, values["vhost"], values["name"])
    if operation.kind == "user" and values["name"] in {broker.username, broker.acting_username}:
        raise ActionRefusedError(f"Warren signs in as {values['name']}. Change this user under Access.")


def _sanitize_audit_subject(subject: str) -> str:
    return str(redact_secrets(subject))[:255]
