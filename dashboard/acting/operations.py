"""One operation on a broker, with its preview. Pages, the API and MCP tools share these functions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import Change, OperationCalls, identify
from brokers.rabbitmq.operations.operation import Operation, Record, Right, Step, subject_of
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError, act
from dashboard.accounts.guards import Place
from dashboard.accounts.models import AuditStep
from dashboard.accounts.operation_rights import may, needs
from dashboard.acting import failures, outcome_checks
from dashboard.acting.monitoring_access import grant_monitoring_access
from dashboard.acting.steps import StepRunner, UnverifiedChangeError, refuse_unsafe
from dashboard.confirmations.contract import NO_CONSENT, Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview, describe_messages
from dashboard.queries.operations.effects import describe_effects, describe_policy, describe_undo
from dashboard.queries.operations.losses import count_with
from dashboard.queries.operations.queue_counter import QueueCounter


@dataclass(frozen=True, slots=True)
class OperationResult:
    """What an operation did. `entry_id` is its audit entry, and `deleted` the messages it deleted (None: unknown).

    With `has_problems`, some of its steps failed or have an unknown outcome.
    """

    entry_id: int
    sentence: str
    undoable: bool
    deleted: int | None = 0
    has_problems: bool = False


def preview(
    actor: Actor, broker: Broker, operation: Operation, entered: Mapping[str, Any], *, patient: bool = True
) -> Preview:
    """Return what an operation would destroy. Raises InvalidValuesError, RefusedError (403) and ActRefusedError.

    Unless it is `patient`, it never waits for RabbitMQ's statistics, and is only an estimate.
    """
    step = _step(actor, operation, entered)
    require_permission(actor, broker, operation.name, operation, step.values)
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=patient) as counter:
        return _preview(counter, step, counter.calls.prepare(step))


def run(
    actor: Actor, broker: Broker, operation: Operation, entered: Mapping[str, Any], consent: Consent = NO_CONSENT
) -> OperationResult:
    """Run an operation. If its object exists, the fields that `entered` leaves out keep their values.

    Raises InvalidValuesError, RefusedError (403) and ActRefusedError, which includes ConfirmationRequiredError and
    OutcomePendingError.
    """
    step = _step(actor, operation, entered)
    require_permission(actor, broker, operation.name, operation, step.values)
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=consent.is_checked) as counter:
        with _audit_failure(actor, broker, operation, step):
            change = counter.calls.prepare(step)
            refuse_unsafe(broker, change)
            counted = _preview(counter, step, change) if consent.is_checked else None
        allowance = authorize(actor, counted or _bare_preview(broker, step, change), consent)
        with audited(actor, broker, operation.name, operation, step.values, **allowance.for_audit()) as done:
            try:
                row = StepRunner(broker, done.entry_id, allowance, counter).run(0, step)
            except UnverifiedChangeError as error:
                raise outcome_checks.keep_checking(actor, broker, done, change, error) from error
            done.sentence = _describe_result(change, row)
    sentence = done.sentence
    if operation.name == "vhost.set" and change.record is None:
        sentence = f"{sentence} {grant_monitoring_access(actor, broker, [step.values['vhost']])}".strip()
    return OperationResult(done.entry_id, sentence, bool(row.sealed_undo), row.deleted_messages)


def read_object(actor: Actor, broker: Broker, operation: Operation, names: Mapping[str, Any]) -> Record | None:
    """Return the object that an operation would edit. Raises InvalidValuesError, RefusedError and ActRefusedError."""
    values = operation.read_given(names)
    require_permission(actor, broker, operation.name, operation, values)
    with failures.as_refusal(actor.rights, broker):
        return OperationCalls(acting_client(broker)).record(operation, values)


def require_permission(
    actor: Actor, broker: Broker, action: str, operation: Operation, values: Mapping[str, Any]
) -> None:
    """Raise RefusedError, and write that to the audit log, unless the user may run an operation."""
    if not may(actor.rights, operation, broker.pk, values.get("vhost", "")):
        with audited(actor, broker, action, operation, values):
            raise ActRefusedError("You don't have permission for this operation.")


@contextmanager
def audited(
    actor: Actor, broker: Broker, action: str, operation: Operation, values: Mapping[str, Any], **more: Any
) -> Iterator[Act]:
    """Run an audited action that requires the permission of `operation`. A BrokerError becomes an ActRefusedError."""
    with (
        failures.as_refusal(actor.rights, broker),
        act(
            actor,
            action,
            **needs(operation),
            broker=broker,
            vhost=values.get("vhost", ""),
            also=Place(broker) if operation.right is Right.MANAGE_BROKER else None,
            subject=subject_of(values),
            intent={"values": dict(values), **more},
        ) as done,
    ):
        yield done


def with_reason(actor: Actor, values: dict[str, Any]) -> dict[str, Any]:
    """Return values in which an empty reason names the user."""
    return (
        {**values, "reason": values["reason"] or f"Closed in Warren by {actor.who}"} if "reason" in values else values
    )


@contextmanager
def _audit_failure(actor: Actor, broker: Broker, operation: Operation, step: Step) -> Iterator[None]:
    """Write an attempt to the audit log even if it fails before it has an entry."""
    try:
        yield
    except (BrokerError, ActRefusedError):
        with audited(actor, broker, operation.name, operation, step.values):
            raise


def _step(actor: Actor, operation: Operation, entered: Mapping[str, Any]) -> Step:
    return Step(operation.name, with_reason(actor, identify(Step(operation.name, dict(entered)))))


def _bare_preview(broker: Broker, step: Step, change: Change) -> Preview:
    operation, subject = change.operation, change.subject
    # Anyone may reword the reason for closing a connection in the confirmation itself.
    request = [operation.name, {name: value for name, value in step.values.items() if name != "reason"}]
    noun = operation.kind.replace("_", " ")
    if operation.kind in {"replica", "node", "vhost", "permission", "topic_permission"} or not subject:
        title = operation.title
    else:
        title = f"{operation.verb} {subject}" if operation.deletes else f"Save {noun} {subject}"
    vhost = step.values.get("vhost", "")
    return Preview(Destructive.OPERATION, (broker,), request, title, always=operation.loses_messages, vhost=vhost)


def _preview(counter: QueueCounter, step: Step, change: Change) -> Preview:
    operation, plan = change.operation, counter.calls.plan_undo(change)
    notes = tuple(describe_effects(counter.calls, change, plan)) if operation.deletes else ()
    counted = replace(_bare_preview(counter.broker, step, change), losses=count_with(counter, [step]), notes=notes)
    if operation.kind in {"policy", "operator_policy"}:
        counted = replace(counted, notes=(*notes, *describe_policy(change, drops_messages=bool(counted.losses))))
    undo = describe_undo(operation, plan) if operation.deletes or operation.lasting or plan.steps else ""
    if counted.messages != 0 and plan.steps and not operation.loses_messages:
        undo = f"Undo restores the {operation.kind.replace('_', ' ')} settings, but not the messages."
    # A connection's name is two addresses and an arrow, which nobody can type.
    name = "close" if operation.kind == "connection" else subject_of(step.values)
    return replace(counted, undo=undo, typed=name if counted.needs_confirmation else "")


def _describe_result(change: Change, row: AuditStep) -> str:
    sentence = change.operation.done.format_map({**change.values, "subject": change.subject})
    if row.deleted_messages == 0 and not change.operation.loses_messages:
        return sentence
    if change.operation.loses_messages:
        return f"{sentence} This deleted {describe_messages(row.deleted_messages)}."
    at_most = "" if row.deleted_messages is None else "up to "
    return f"{sentence} RabbitMQ will drop {at_most}{describe_messages(row.deleted_messages)} as a result."
