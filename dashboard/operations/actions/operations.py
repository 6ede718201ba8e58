"""Previews and runs a single broker operation for the pages, the API and the MCP tools."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.core.text.names import warn_about_hidden_characters
from brokers.core.units.plurals import format_message_count
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import Change, OperationCalls, validate_operation_input
from brokers.rabbitmq.operations.operation import Operation, Record, RequiredPermission, Step, describe_changed_object
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import PermissionTarget
from dashboard.accounts.models import AuditStep
from dashboard.accounts.operation_permissions import can_run_operation, get_requirements
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.operations.actions import outcome_checks
from dashboard.operations.actions.monitoring_access import grant_monitoring_access
from dashboard.operations.actions.steps import StepRunner, UnverifiedChangeError, check_change_is_safe
from dashboard.operations.queries.effects import (
    add_delivery_limit_warning,
    describe_collected_messages,
    describe_default_queue_type_changes,
    describe_deletion_side_effects,
    describe_ignored_default_queue_type,
    describe_policy_caveats,
    describe_whether_undo_is_possible,
)
from dashboard.operations.queries.losses import DELETES_ON_REQUEST, find_losses, find_side_effect_losses
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.revocations import describe_revocations
from dashboard.operations.queries.route_losses import describe_missing_dead_letter_exchanges

_CREATING: Final = frozenset({"queue.declare", "exchange.declare", "super_stream.declare", "vhost.set", "user.set"})


@dataclass(frozen=True, slots=True)
class OperationResult:
    """The result of a broker operation.

    - `entry_id` is the ID of the operation's audit log entry.
    - `deleted` is the number of messages that were deleted, or None if that is unknown.
    - `has_problems` is True if a step failed or its outcome is unknown.
    """

    entry_id: int
    detail: str
    undoable: bool
    deleted: int | None = 0
    has_problems: bool = False
    warnings: tuple[str, ...] = ()


def preview_operation(
    actor: Actor, broker: Broker, operation: Operation, entered: Mapping[str, Any], *, patient: bool = True
) -> Preview:
    """Return a preview of the data that an operation would destroy.

    By default, this waits for RabbitMQ's statistics to update, so that message counts are accurate. Pass
    `patient=False` to get a quick estimate instead.

    Raises InvalidValuesError, RefusedError (403) and ActionRefusedError.
    """
    step = _build_step(actor, operation, entered)
    require_permission(actor, broker, operation.name, operation, step.values)
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=patient) as counter:
        return _build_preview(counter, step, counter.calls.prepare_change(step))


def run(
    actor: Actor, broker: Broker, operation: Operation, entered: Mapping[str, Any], consent: Consent
) -> OperationResult:
    """Run an operation on a broker.

    If the operation edits an existing object, fields that are missing from `entered` keep their current values.

    Raises InvalidValuesError, RefusedError (403) and ActionRefusedError. The last has the subclasses
    ConfirmationRequiredError (the user must confirm first) and OutcomePendingError (the request timed out).
    """
    step = _build_step(actor, operation, entered)
    require_permission(actor, broker, operation.name, operation, step.values)
    patient = consent.requires_message_count or operation.name not in DELETES_ON_REQUEST
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=patient) as counter:
        with _audit_only_on_failure(actor, broker, operation, step):
            change = counter.calls.prepare_change(step)
            check_change_is_safe(broker, change)
            ignored = describe_ignored_default_queue_type(counter.calls, step)
            missing = describe_missing_dead_letter_exchanges(counter.calls, [step])
            side_effects = () if consent.requires_message_count else find_side_effect_losses(counter, [step])
            # A refusal names the count to confirm, which includes the messages that the request names.
            if consent.requires_message_count or any(loss.is_harmful for loss in side_effects):
                preview = _build_preview(counter, step, change)
            else:
                preview = _build_bare_preview(broker, step, change, side_effects)
        allowance = require_confirmation(actor, preview, consent)
        with audit_operation(
            actor, broker, operation.name, operation, step.values, **allowance.to_audit_log_details()
        ) as done:
            runner = StepRunner(broker, done.entry_id, allowance, counter)
            try:
                row = runner.run(0, step)
            except UnverifiedChangeError as error:
                raise outcome_checks.schedule_outcome_check(actor, broker, done, change, error) from error
            done.detail = add_delivery_limit_warning(
                " ".join(filter(None, (_describe_result(change, row), ignored, *runner.notes))), [step]
            )
    detail = done.detail
    if operation.name == "vhost.set" and change.record is None:
        detail = f"{detail} {grant_monitoring_access(actor, broker, [step.values['vhost']])}".strip()
    warnings = (*_warn_about_new_name(change), *missing)
    return OperationResult(done.entry_id, detail, bool(row.sealed_undo), row.deleted_messages, warnings=warnings)


def _warn_about_new_name(change: Change) -> tuple[str, ...]:
    if change.record is not None or change.operation.name not in _CREATING:
        return ()
    warning = warn_about_hidden_characters(change.operation.kind.replace("_", " "), change.object_display_name)
    return (warning,) if warning else ()


def fetch_current_object_state(
    actor: Actor, broker: Broker, operation: Operation, names: Mapping[str, Any]
) -> Record | None:
    """Fetch the object that an operation would edit. Raises InvalidValuesError, RefusedError and ActionRefusedError."""
    values = operation.validate_partial_input(names)
    require_permission(actor, broker, operation.name, operation, values)
    with failures.convert_broker_errors(actor.rights, broker):
        return OperationCalls(get_management_user_client(broker)).fetch_current_state(operation, values)


def require_permission(
    actor: Actor, broker: Broker, action: str, operation: Operation, values: Mapping[str, Any]
) -> None:
    """Check that the user may run the operation. If not, record the refusal in the audit log and raise RefusedError."""
    if not can_run_operation(actor.rights, operation, broker.pk, values.get("vhost", ""), values.get("name")):
        with audit_operation(actor, broker, action, operation, values):
            raise ActionRefusedError("You don't have permission for this operation.")


@contextmanager
def audit_operation(
    actor: Actor,
    broker: Broker,
    action: str,
    operation: Operation,
    values: Mapping[str, Any],
    objects: Sequence[str] = (),
    **more: Any,
) -> Iterator[AuditedAction]:
    """Check that the user may run `operation`, and record the `with` block's outcome in the audit log.

    `objects` has the names of a bulk operation. A BrokerError in the block is re-raised as ActionRefusedError.
    """
    queues = objects or [values.get("name", "")] if operation.kind == "queue" else ()
    with (
        failures.convert_broker_errors(actor.rights, broker),
        act(
            actor,
            action,
            **get_requirements(operation),
            broker=broker,
            vhost=values.get("vhost", ""),
            queues=queues,
            also=PermissionTarget(broker) if operation.right is RequiredPermission.MANAGE_BROKER else None,
            subject=describe_changed_object(values),
            intent={"values": dict(values), **more},
        ) as done,
    ):
        yield done


def add_default_close_reason(actor: Actor, values: dict[str, Any]) -> dict[str, Any]:
    """Return `values`, with `reason` set to "Closed in Warren by <user>" if it was left blank."""
    return (
        {**values, "reason": values["reason"] or f"Closed in Warren by {actor.who}"} if "reason" in values else values
    )


@contextmanager
def _audit_only_on_failure(actor: Actor, broker: Broker, operation: Operation, step: Step) -> Iterator[None]:
    """Write an audit log entry only if the block fails. This is for checks that run before the operation has one."""
    try:
        yield
    except BrokerError, ActionRefusedError:
        with audit_operation(actor, broker, operation.name, operation, step.values):
            raise


def _build_step(actor: Actor, operation: Operation, entered: Mapping[str, Any]) -> Step:
    values = validate_operation_input(Step(operation.name, dict(entered)))
    return Step(operation.name, add_default_close_reason(actor, values))


def _build_bare_preview(broker: Broker, step: Step, change: Change, losses: tuple[Loss, ...]) -> Preview:
    operation, subject = change.operation, change.object_display_name
    # The reason is excluded because the user can edit it in the confirmation dialog.
    request = [operation.name, {name: value for name, value in step.values.items() if name != "reason"}]
    noun = operation.kind.replace("_", " ")
    if operation.kind in {"replica", "node", "vhost", "permission", "topic_permission"} or not subject:
        title = operation.title
    else:
        title = f"{operation.button_label} {subject}" if operation.is_delete else f"Save {noun} {subject}"
    return Preview(
        DestructiveAction.OPERATION,
        (broker,),
        request,
        title,
        losses,
        always=operation.loses_messages,
        vhost=step.values.get("vhost", ""),
        is_explicit=True,
    )


def _build_preview(counter: QueueCounter, step: Step, change: Change) -> Preview:
    operation, plan = change.operation, counter.calls.plan_undo(change)
    notes = tuple(describe_deletion_side_effects(counter.calls, change, plan)) if operation.is_delete else ()
    notes += tuple(describe_collected_messages(counter.broker, [step]))
    notes += tuple(describe_revocations(counter.broker, [step]))
    counted = replace(_build_bare_preview(counter.broker, step, change, find_losses(counter, [step])), notes=notes)
    counted = replace(counted, warning=" ".join(describe_missing_dead_letter_exchanges(counter.calls, [step])))
    drops_messages = any(not loss.is_route for loss in counted.losses)
    if operation.kind in {"policy", "operator_policy"}:
        counted = replace(counted, notes=(*notes, *describe_policy_caveats(change, drops_messages=drops_messages)))
    undo = ""
    if operation.is_delete or operation.lasting or plan.steps:
        undo = describe_whether_undo_is_possible(operation, plan)
    if drops_messages and counted.lost_message_count != 0 and plan.steps and not operation.loses_messages:
        undo = f"Undo restores the {operation.kind.replace('_', ' ')} settings, but not the messages."
    # A connection's name is two addresses and an arrow, which nobody can type.
    name = "close" if operation.kind == "connection" else describe_changed_object(step.values)
    counted = replace(counted, undo=undo, typed=name if counted.needs_confirmation else "")
    warnings = describe_default_queue_type_changes(counter.calls, [step])
    # The undo text of vhost.set is about new vhosts.
    return replace(counted, notes=(*notes, *warnings), always=True, undo="") if warnings else counted


def _describe_result(change: Change, row: AuditStep) -> str:
    detail = change.operation.done.format_map({**change.values, "subject": change.object_display_name})
    if row.deleted_messages == 0 and not change.operation.loses_messages:
        return detail
    if change.operation.loses_messages:
        return f"{detail} This deleted {format_message_count(row.deleted_messages)}."
    at_most = "" if row.deleted_messages is None else "up to "
    return f"{detail} RabbitMQ will drop {at_most}{format_message_count(row.deleted_messages)} as a result."
