"""Undoing an audit entry: its recorded undo steps run last first, after the same preview as any other change."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from django.db import transaction
from django.http import Http404

from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.calls import OperationCalls, identify, state_of
from brokers.rabbitmq.operations.documents import value_of
from brokers.rabbitmq.operations.operation import FieldKind, Operation, Record, Right, Step, subject_of
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard.accounts import trail
from dashboard.accounts.audit import Actor, ActOutcome, ActRefusedError, redacted
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.undo_log import RETENTION, UndoStep, unseal_undo
from dashboard.acting import failures, step_report
from dashboard.acting.operations import OperationResult, audited, require_permission
from dashboard.acting.step_report import State, StepReport, explain_in_job, run_all
from dashboard.acting.steps import StepRunner
from dashboard.confirmations.allowance import Allowance
from dashboard.confirmations.contract import NO_CONSENT, Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview, describe_messages
from dashboard.queries.operations.effects import count_of, list_some
from dashboard.queries.operations.losses import count_with
from dashboard.queries.operations.queue_counter import QueueCounter
from dashboard.queries.operations.side_effects import find_side_effects

KIND: Final = "operations.undo"
_CHANGED_SINCE: Final = "Nothing was undone, because someone has changed {} in the meantime."


def preview(actor: Actor, broker: Broker, entry_id: int) -> Preview:
    """Return what an undo would destroy. Raises what `undo` raises."""
    entry, undo_steps = _load(actor, broker, entry_id)
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        return _preview(counter, entry, undo_steps)


def undo(
    actor: Actor, broker: Broker, entry_id: int, consent: Consent = NO_CONSENT, *, in_job: bool = True
) -> OperationResult | Job:
    """Undo an audit entry once, without overwriting a later change. Many steps run in a job, if `in_job` allows it.

    Raises Http404, RefusedError (403) and ActRefusedError, which includes ConfirmationRequiredError.
    """
    entry, undo_steps = _load(actor, broker, entry_id)
    steps = [undo_step.step for undo_step in undo_steps]
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        counted = _preview(counter, entry, undo_steps)
        # Released API calls never deleted a queue that was in use, so that always needs a confirmation.
        deleted = {(step.values["vhost"], step.values["name"]) for step in steps if step.operation == "queue.delete"}
        if any(
            (loss.vhost, loss.name) in deleted and (loss.messages, loss.consumers) != (0, 0) for loss in counted.losses
        ):
            consent = replace(consent, unchecked=False)
        allowance = authorize(actor, counted, consent)
        if allowance.unlimited and deleted:
            allowance = Allowance.of(counted.losses)
        intent = {"undoes": entry.pk, **allowance.for_audit()}
        with audited(actor, broker, f"{entry.action}.undo", _widest(steps), _place(entry), **intent) as done:
            if in_job and len(steps) > step_report.AT_ONCE:
                with transaction.atomic():
                    job = _create_job(actor, broker, entry, steps, allowance)
                    done.goes_on_in(job)
                return job
            report, runner = StepReport(len(steps)), StepRunner(broker, done.entry_id, allowance, counter)
            run_all(runner, steps, report, lambda error: failures.explain(actor.rights, broker, error), with_undo=False)
            done.sentence = _describe(entry, steps, report)
            if not report.is_complete:
                raise ActRefusedError(done.sentence)
    return OperationResult(done.entry_id, done.sentence, undoable=False, deleted=report.deleted)


def run(running: RunningJob) -> None:
    """Run an undo job. It fails unless every step succeeds, so that the undo can be tried again."""
    job, params = running.job, running.params
    entry = AuditEntry.objects.filter(pk=params["entry"]).first()
    if job.broker is None or job.audit_id is None or entry is None:
        raise JobFailedError("The broker was removed.")
    steps = [undo_step.step for undo_step in _undo_steps(entry)]
    report = StepReport(len(steps))
    try:
        with StepRunner(job.broker, job.audit_id, Allowance.from_json(params["allowance"])) as runner:
            run_all(runner, steps, report, explain_in_job(running), running, with_undo=False)
    finally:
        running.sentence = _describe(entry, steps, report)
    if not report.is_complete:
        raise JobFailedError(running.sentence)


def _load(actor: Actor, broker: Broker, entry_id: int) -> tuple[AuditEntry, list[UndoStep]]:
    entry = trail.visible(actor.rights).filter(broker=broker, pk=entry_id).first()
    if entry is None:
        raise Http404("This audit entry doesn’t exist, or you don’t have permission to see it.")
    if Job.objects.filter(audit_id=entry.pk, state__in=LIVE).exists() or trail.state_of(entry) == trail.RUNNING:
        raise ActRefusedError("This action is still running. You can undo it when it has finished.")
    undo_steps = _undo_steps(entry)
    if not undo_steps:
        raise ActRefusedError(f"There is nothing to undo. Undo is available for {RETENTION.days} days.")
    require_permission(actor, broker, f"{entry.action}.undo", _widest([u.step for u in undo_steps]), _place(entry))
    if trail.undone_among([entry.pk]):
        raise ActRefusedError("This was already undone.")
    return entry, undo_steps


def _undo_steps(entry: AuditEntry) -> list[UndoStep]:
    if "undo" in entry.intent:
        # Released versions stored the steps in the entry, as field values.
        made = entry.outcome in {ActOutcome.DONE, ActOutcome.CANCELLED}
        return [UndoStep(Step(step["operation"], step["values"])) for step in entry.intent["undo"] if made]
    try:
        return [undo_step for row in entry.steps.order_by("-position") for undo_step in unseal_undo(row)]
    except SealedError as error:
        raise ActRefusedError(str(error)) from error


def _place(entry: AuditEntry) -> dict[str, str]:
    return {"vhost": entry.vhost, "name": entry.subject}


def _widest(steps: Sequence[Step]) -> Operation:
    """Return the operation that requires the widest permission. It decides who may run all the steps."""
    operations = [OPERATIONS[step.operation] for step in steps]
    if any(operation.name == "exchange.declare" for operation in operations):
        # Whoever could delete an exchange may restore the topic permissions that went with it.
        operations = [operation for operation in operations if operation.kind != "topic_permission"]
    return max(operations, key=lambda operation: operation.right is Right.MANAGE_BROKER)


def _preview(counter: QueueCounter, entry: AuditEntry, undo_steps: Sequence[UndoStep]) -> Preview:
    steps = [undo_step.step for undo_step in undo_steps]
    _refuse_later_changes(counter.calls, entry, undo_steps)
    later = _describe_later_additions(counter.calls, steps)
    losses = count_with(counter, steps)
    change = f"You are undoing this change: {entry.sentence}" if entry.outcome == ActOutcome.DONE else ""
    # An action records this if its undo has consequences that the steps don't show.
    consequences = entry.intent.get("after_undo", "")
    return Preview(
        Destructive.UNDO,
        (counter.broker,),
        request=entry.pk,
        title="Undo this change",
        losses=losses,
        typed="undo" if losses else "",
        notes=tuple(filter(None, (change, consequences, *later))),
        always=bool(consequences or later),
        undo="You can’t reverse this undo.",
        vhost=entry.vhost,
    )


def _refuse_later_changes(calls: OperationCalls, entry: AuditEntry, undo_steps: Sequence[UndoStep]) -> None:
    if "result" in entry.intent and entry.intent["result"] != _released_digest(calls, undo_steps):
        raise ActRefusedError(_CHANGED_SINCE.format("this object"))
    checked = set()
    for undo_step in undo_steps:
        step, operation = undo_step.step, OPERATIONS[undo_step.step.operation]
        key = json.dumps([operation.kind, [step.values.get(field.name) for field in operation.named]])
        # If the action changed an object twice, only its last change can still be seen.
        if not undo_step.left_as or key in checked:
            continue
        checked.add(key)
        restored = state_of(operation, None if operation.deletes else step.body or {})
        if calls.state(step) not in {undo_step.left_as, restored}:
            raise ActRefusedError(_CHANGED_SINCE.format(subject_of(step.values)))


def _released_digest(calls: OperationCalls, undo_steps: Sequence[UndoStep]) -> str:
    """Return the digest of the current settings in the format that released versions stored as `result`."""
    settings: list[Any] = []
    for step in (undo_step.step for undo_step in undo_steps):
        operation = OPERATIONS[step.operation]
        if operation.kind in {"queue", "exchange", "binding", "replica"}:
            continue
        values = identify(step)
        record = calls.record(operation, values)
        setter = OPERATIONS.get(operation.undo, operation) if operation.deletes else operation
        fields: dict[str, Any] = {}
        for field in setter.fields if record else ():
            value = values[field.name] if field.name in setter.addressed else value_of(field, record or {})
            if isinstance(value, list) and field.kind in {FieldKind.TEXT, FieldKind.URIS}:
                value = ",".join(map(str, value))
            if value not in (None, "undefined"):
                fields[field.name] = value
        settings.append(record and fields)
    return hashlib.sha256(json.dumps(redacted(settings), sort_keys=True).encode()).hexdigest()


def _describe_later_additions(calls: OperationCalls, steps: Sequence[Step]) -> list[str]:
    """Return sentences about what others have added to the objects that the steps delete.

    Raises ActRefusedError if that is a binding from an exchange, since its queue would stop receiving messages.
    """
    deleted = {
        (step.values["vhost"], step.operation.partition(".")[0], step.values["name"])
        for step in steps
        if step.operation in {"queue.delete", "exchange.delete"}
    }
    effects = find_side_effects(calls, steps)
    # A binding between two deleted objects needs no step of its own.
    effects.bindings = [binding for binding in effects.bindings if not set(_ends(binding)) <= deleted]
    for binding in effects.bindings:
        for _, kind, name in deleted.intersection(_ends(binding)):
            if kind == "exchange":
                raise ActRefusedError(f"Exchange {name} has new bindings, so nothing was undone.")
    notes = list(effects.notes())
    users = {step.values["name"] for step in steps if step.operation == "user.delete"}
    own = {(step.values["user"], step.values["vhost"]) for step in steps if step.operation == "permission.delete"}
    granted = [(row["user"], row["vhost"]) for row in (calls.read("permissions") if users else None) or ()]
    if later := [f"{user} in {vhost}" for user, vhost in granted if user in users and (user, vhost) not in own]:
        notes.append(f"This also deletes the permissions of {list_some(later)}.")
    return notes


def _ends(binding: Record) -> tuple[tuple[str, str, str], ...]:
    vhost = binding["vhost"]
    return (vhost, "exchange", binding["source"]), (vhost, binding["destination_type"], binding["destination"])


def _create_job(actor: Actor, broker: Broker, entry: AuditEntry, steps: Sequence[Step], allowance: Allowance) -> Job:
    params = {
        "entry": entry.pk,
        "operation": _widest(steps).name,
        "vhost": entry.vhost,
        "total": len(steps),
        "whole": actor.rights.sees_whole(broker.pk),
        "allowance": allowance.as_json(),
    }
    return jobs.create(KIND, title=f"Undo {len(steps):,} changes", broker=broker, params=params, by_whom=actor.who)


def _describe(entry: AuditEntry, steps: Sequence[Step], report: StepReport) -> str:
    if not report.is_complete:
        done = report.states[State.DONE] + report.states[State.GONE]
        return " ".join(
            (f"Undo is incomplete: {done:,} of {count_of(len(steps), 'step')} done.", *report.describe_rest())
        )
    sentences = []
    for verb, deletes in (("Restored", False), ("Removed", True)):
        own = [step for step in steps if OPERATIONS[step.operation].deletes == deletes]
        if own:
            sentences.append(f"{verb} {_list_objects(own)}.")
    if report.deleted != 0:
        sentences.append(f"This deleted {describe_messages(report.deleted)}.")
    sentences += [_describe_lost_messages(entry), entry.intent.get("after_undo", "")]
    return " ".join(filter(None, sentences))


def _describe_lost_messages(entry: AuditEntry) -> str:
    counts = list(entry.steps.filter(state=State.DONE).values_list("deleted_messages", flat=True))
    if all(count == 0 for count in counts):
        return ""
    # Other actions know only the most that they can have deleted.
    if None in counts or entry.action != "queue.delete":
        return "The deleted messages were not restored."
    total = sum(filter(None, counts))
    lost = "message was" if total == 1 else f"{total:,} messages were"
    return f"{'Its' if len(counts) == 1 else 'Their'} {lost} not restored."


def _list_objects(steps: Sequence[Step]) -> str:
    """Return "orders and its 2 bindings", or "3 queues and policy limits"."""
    bindings = [step for step in steps if OPERATIONS[step.operation].kind == "binding"]
    others = [step for step in steps if OPERATIONS[step.operation].kind != "binding"]
    if bindings and len(others) == 1 and OPERATIONS[others[0].operation].kind in {"queue", "exchange"}:
        name = others[0].values["name"]
        if all(name in {step.values["source"], step.values["destination"]} for step in bindings):
            return f"{name} and its {'binding' if len(bindings) == 1 else count_of(len(bindings), 'binding')}"
    nouns = [OPERATIONS[step.operation].kind.replace("_", " ") for step in steps]
    first = {noun: subject_of(step.values) for noun, step in zip(nouns, steps, strict=True)}
    parts = [
        f"{noun} {first[noun]}" if count == 1 else count_of(count, noun).replace("policys", "policies")
        for noun, count in Counter(nouns).items()
    ]
    return " and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))
