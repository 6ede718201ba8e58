"""Undoes an action in the audit log by running the undo steps that were recorded with it, in reverse order."""

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from django.db import transaction
from django.http import Http404

from brokers.core.text.wording import join_as_english_list
from brokers.core.units.plurals import format_count_with_noun, format_message_count
from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.calls import OperationCalls, compute_state_digest
from brokers.rabbitmq.operations.operation import (
    Operation,
    Record,
    RequiredPermission,
    Step,
    describe_changed_object,
)
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.timeline.compare import describe_difference
from brokers.timeline.state import POLICY_KINDS
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError, Actor
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.undo_log import RETENTION, UndoStep, decrypt_undo_steps
from dashboard.audit_log.queries import search as audit_queries
from dashboard.common import failures
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.operations.actions import step_report
from dashboard.operations.actions.operations import OperationResult, audit_operation, require_permission
from dashboard.operations.actions.step_report import OperationTotals, State, get_job_error_formatter, run_steps
from dashboard.operations.actions.steps import StepRunner
from dashboard.operations.queries.effects import (
    add_delivery_limit_warning,
    describe_default_queue_type_changes,
    format_name_list,
)
from dashboard.operations.queries.losses import find_losses
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.revocations import describe_revocations
from dashboard.operations.queries.side_effects import find_side_effects

KIND: Final = "operations.undo"
_LISTED_POLICIES: Final = 5
_DELETES_MESSAGES: Final = frozenset({"queue.delete", "exchange.delete"})
_CHANGED_SINCE: Final = "Nothing was undone, because someone has changed {} in the meantime."


def preview_undo(actor: Actor, broker: Broker, entry_id: int) -> Preview:
    """Preview the data that an undo would destroy. Raises Http404, RefusedError and ActionRefusedError."""
    entry, undo_steps = _load_undoable_entry(actor, broker, entry_id)
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        return _build_undo_preview(counter, entry, undo_steps)


def undo_audit_entry(
    actor: Actor, broker: Broker, entry_id: int, consent: Consent, *, in_job: bool = True
) -> OperationResult | Job:
    """Undo the action recorded in an audit log entry.

    This is refused if the action was already undone, or if the affected objects have changed since the action. An undo
    with many steps runs as a background job, unless `in_job` is False.

    Raises Http404, RefusedError, ActionRefusedError and ConfirmationRequiredError.
    """
    entry, undo_steps = _load_undoable_entry(actor, broker, entry_id)
    steps = [undo_step.step for undo_step in undo_steps]
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        allowance = require_confirmation(actor, _build_undo_preview(counter, entry, undo_steps), consent)
        # The subject of a bulk action or an import is only a count.
        named = {key: entry.intent[key] for key in ("names", "steps") if key in entry.intent}
        intent = {"undoes": entry.pk, **named, **allowance.to_audit_log_details()}
        operation, place = _find_most_privileged_operation(steps), _get_entry_vhost_and_name(entry)
        with audit_operation(actor, broker, f"{entry.action}.undo", operation, place, **intent) as done:
            if in_job and len(steps) > step_report.AT_ONCE:
                with transaction.atomic():
                    job = _create_undo_job(actor, broker, entry, steps, allowance)
                    done.hand_over_to_background_job(job)
                return job
            report, runner = OperationTotals(len(steps)), StepRunner(broker, done.entry_id, allowance, counter)
            explain = partial(failures.explain_broker_error, actor.rights, broker)
            run_steps(runner, steps, report, explain, with_undo=False)
            done.detail = " ".join((_describe_undo_result(entry, steps, report), *runner.notes))
            if not report.has_fully_succeeded:
                raise ActionRefusedError(done.detail)
            done.detail = add_delivery_limit_warning(done.detail, steps)
    return OperationResult(done.entry_id, done.detail, undoable=False, deleted=report.deleted)


def run(running: RunningJob) -> None:
    """Undo an action in a background job. The job fails unless every step succeeds, so that the user can try again."""
    job, params = running.job, running.params
    entry = AuditEntry.objects.filter(pk=params["entry"]).first()
    if job.broker is None or job.audit_id is None or entry is None:
        raise JobFailedError("The broker was removed.")
    steps = [undo_step.step for undo_step in _load_undo_steps(entry)]
    report = OperationTotals(len(steps))
    try:
        with StepRunner(job.broker, job.audit_id, Allowance.from_json(params["allowance"])) as runner:
            run_steps(runner, steps, report, get_job_error_formatter(running), running, with_undo=False)
    finally:
        running.detail = _describe_undo_result(entry, steps, report)
    if not report.has_fully_succeeded:
        raise JobFailedError(running.detail)


def _load_undoable_entry(actor: Actor, broker: Broker, entry_id: int) -> tuple[AuditEntry, list[UndoStep]]:
    entry = audit_queries.get_visible_entries(actor.rights).filter(broker=broker, pk=entry_id).first()
    if entry is None:
        raise Http404("This audit entry doesn’t exist, or you don’t have permission to see it.")
    if (
        Job.objects.filter(audit_id=entry.pk, state__in=LIVE).exists()
        or audit_queries.get_entry_state(entry) == audit_queries.RUNNING
    ):
        raise ActionRefusedError("This action is still running. You can undo it when it has finished.")
    undo_steps = _load_undo_steps(entry)
    if not undo_steps:
        raise ActionRefusedError(f"There is nothing to undo. Undo is available for {RETENTION.days} days.")
    operation = _find_most_privileged_operation([undo_step.step for undo_step in undo_steps])
    require_permission(actor, broker, f"{entry.action}.undo", operation, _get_entry_vhost_and_name(entry))
    if audit_queries.find_undone_entry_ids([entry.pk]):
        raise ActionRefusedError("This was already undone.")
    return entry, undo_steps


def _load_undo_steps(entry: AuditEntry) -> list[UndoStep]:
    try:
        return [undo_step for row in entry.steps.order_by("-position") for undo_step in decrypt_undo_steps(row)]
    except DecryptionError as error:
        raise ActionRefusedError(str(error)) from error


def _get_entry_vhost_and_name(entry: AuditEntry) -> dict[str, str]:
    return {"vhost": entry.vhost, "name": entry.subject}


def _find_most_privileged_operation(steps: Sequence[Step]) -> Operation:
    """Return the operation that needs the highest permission, which the user must have to run the undo."""
    operations = [OPERATIONS[step.operation] for step in steps]
    if any(operation.name == "exchange.declare" for operation in operations):
        # A user who could delete an exchange may also restore its topic permissions.
        operations = [operation for operation in operations if operation.kind != "topic_permission"]
    return max(operations, key=lambda operation: operation.right is RequiredPermission.MANAGE_BROKER)


def _build_undo_preview(counter: QueueCounter, entry: AuditEntry, undo_steps: Sequence[UndoStep]) -> Preview:
    steps = [undo_step.step for undo_step in undo_steps]
    _refuse_if_objects_changed(counter.calls, undo_steps)
    later = _describe_side_effects_of_undo(counter.calls, steps)
    later += describe_default_queue_type_changes(counter.calls, steps)
    later += describe_revocations(counter.broker, steps)
    # The request names only an audit log entry, so the messages in a queue that the undo deletes are a side effect.
    deleted = {(step.values["vhost"], step.values["name"]) for step in steps if step.operation in _DELETES_MESSAGES}
    losses = tuple(
        replace(loss, is_side_effect=True) if (loss.vhost, loss.name) in deleted else loss
        for loss in find_losses(counter, steps)
    )
    change = f"Change to undo: {entry.detail}" if entry.outcome == ActionOutcome.DONE else ""
    # An action records this if its undo has consequences that the steps don't show.
    consequences = entry.intent.get("after_undo", "")
    return Preview(
        DestructiveAction.UNDO,
        (counter.broker,),
        request=entry.pk,
        title="Undo this change",
        losses=losses,
        typed="undo" if losses else "",
        notes=tuple(filter(None, (change, *_describe_policy_changes(entry), consequences, *later))),
        always=bool(consequences or later),
        undo="This action can’t be reversed." if losses else "To restore the change later, apply it again.",
        vhost=entry.vhost,
        is_explicit=True,
    )


def _describe_policy_changes(entry: AuditEntry) -> list[str]:
    """Describe the policy values that the undo would restore."""
    edited = entry.affected.filter(kind__in=POLICY_KINDS, before__isnull=False, after__isnull=False)
    return [
        f"Policy “{row.name}” will change: {difference}."
        for row in edited.order_by("-position")[:_LISTED_POLICIES]
        if (difference := describe_difference(row.after, row.before))
    ]


def _refuse_if_objects_changed(calls: OperationCalls, undo_steps: Sequence[UndoStep]) -> None:
    checked = set()
    for undo_step in undo_steps:
        step, operation = undo_step.step, OPERATIONS[undo_step.step.operation]
        key = json.dumps([operation.kind, [step.values.get(field.name) for field in operation.identifying_fields]])
        # If the action changed an object twice, only its last change can still be seen.
        if not undo_step.left_as or key in checked:
            continue
        checked.add(key)
        restored = compute_state_digest(operation, None if operation.is_delete else step.body or {})
        if calls.fetch_object_hash(step) not in {undo_step.left_as, restored}:
            raise ActionRefusedError(_CHANGED_SINCE.format(describe_changed_object(step.values)))


def _describe_side_effects_of_undo(calls: OperationCalls, steps: Sequence[Step]) -> list[str]:
    """Describe the bindings and permissions that an undo would delete as a side effect.

    These were added after the original action, to objects that the undo deletes. If one of those objects is an exchange
    with new bindings, ActionRefusedError is raised instead, because the bound queues would stop receiving messages.
    """
    deleted = {
        (step.values["vhost"], step.operation.partition(".")[0], step.values["name"])
        for step in steps
        if step.operation in {"queue.delete", "exchange.delete"}
    }
    effects = find_side_effects(calls, steps)
    # A binding between two deleted objects needs no step of its own.
    effects.bindings = [
        binding for binding in effects.bindings if not set(_get_binding_source_and_destination(binding)) <= deleted
    ]
    for binding in effects.bindings:
        for _, kind, name in deleted.intersection(_get_binding_source_and_destination(binding)):
            if kind == "exchange":
                raise ActionRefusedError(f"Exchange {name} has new bindings, so nothing was undone.")
    notes = list(effects.describe_deletions())
    users = {step.values["name"] for step in steps if step.operation == "user.delete"}
    own = {(step.values["user"], step.values["vhost"]) for step in steps if step.operation == "permission.delete"}
    granted = [(row["user"], row["vhost"]) for row in (calls.fetch_json("permissions") if users else None) or ()]
    if later := [f"{user} in {vhost}" for user, vhost in granted if user in users and (user, vhost) not in own]:
        notes.append(f"This also deletes the permissions of {format_name_list(later)}.")
    return notes


def _get_binding_source_and_destination(binding: Record) -> tuple[tuple[str, str, str], ...]:
    vhost = binding["vhost"]
    return (vhost, "exchange", binding["source"]), (vhost, binding["destination_type"], binding["destination"])


def _create_undo_job(
    actor: Actor, broker: Broker, entry: AuditEntry, steps: Sequence[Step], allowance: Allowance
) -> Job:
    params = {
        "entry": entry.pk,
        "operation": _find_most_privileged_operation(steps).name,
        "vhost": entry.vhost,
        "total": len(steps),
        "whole": actor.rights.can_see_whole_broker(broker.pk),
        "allowance": allowance.as_json(),
    }
    return jobs.create_job(KIND, title=f"Undo {len(steps):,} changes", broker=broker, params=params, by_whom=actor.who)


def _describe_undo_result(entry: AuditEntry, steps: Sequence[Step], report: OperationTotals) -> str:
    if not report.has_fully_succeeded:
        done = report.states[State.DONE] + report.states[State.GONE]
        summary = f"Undo is incomplete: {done:,} of {format_count_with_noun(len(steps), 'step')} done."
        return " ".join((summary, *report.describe_step_outcomes()))
    details = []
    for verb, deletes in (("Restored", False), ("Removed", True)):
        own = [step for step in steps if OPERATIONS[step.operation].is_delete == deletes]
        if own:
            details.append(f"{verb} {_describe_objects(own)}.")
    if report.deleted != 0:
        details.append(f"This deleted {format_message_count(report.deleted)}.")
    details += [_describe_lost_messages(entry), entry.intent.get("after_undo", "")]
    return " ".join(filter(None, details))


def _describe_lost_messages(entry: AuditEntry) -> str:
    counts = list(entry.steps.filter(state=State.DONE).values_list("deleted_messages", flat=True))
    if all(count == 0 for count in counts):
        return ""
    # For other actions, the count is only an upper bound.
    if None in counts or entry.action != "queue.delete":
        return "The deleted messages were not restored."
    total = sum(filter(None, counts))
    lost = "message was" if total == 1 else f"{total:,} messages were"
    return f"{'Its' if len(counts) == 1 else 'Their'} {lost} not restored."


def _describe_objects(steps: Sequence[Step]) -> str:
    """Describe the objects that an undo affects, such as "orders and its 2 bindings"."""
    bindings = [step for step in steps if OPERATIONS[step.operation].kind == "binding"]
    others = [step for step in steps if OPERATIONS[step.operation].kind != "binding"]
    if bindings and len(others) == 1 and OPERATIONS[others[0].operation].kind in {"queue", "exchange"}:
        name = others[0].values["name"]
        if all(name in {step.values["source"], step.values["destination"]} for step in bindings):
            counted = "binding" if len(bindings) == 1 else format_count_with_noun(len(bindings), "binding")
            return f"{name} and its {counted}"
    nouns = [OPERATIONS[step.operation].kind.replace("_", " ") for step in steps]
    first = {noun: describe_changed_object(step.values) for noun, step in zip(nouns, steps, strict=True)}
    parts = [
        f"{noun} {first[noun]}" if count == 1 else format_count_with_noun(count, noun).replace("policys", "policies")
        for noun, count in Counter(nouns).items()
    ]
    return join_as_english_list(parts)
