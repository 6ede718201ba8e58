"""Runs one operation on many objects, such as queues. Small batches run in the request, and large ones in a job."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Final

from django.db import transaction

from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.operation import Operation, Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.accounts.undo_log import has_undo
from dashboard.common import failures
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.operations.actions import step_report
from dashboard.operations.actions.operations import (
    OperationResult,
    add_default_close_reason,
    audit_operation,
    require_permission,
)
from dashboard.operations.actions.step_report import OperationTotals, State, get_job_error_formatter, run_steps
from dashboard.operations.actions.steps import StepRunner
from dashboard.operations.queries.effects import (
    describe_collected_messages,
    describe_whether_undo_is_possible,
)
from dashboard.operations.queries.losses import find_losses
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.side_effects import SideEffects, find_side_effects

KIND: Final = "operations.many"
# The audit log lists this many names.
_AUDITED_NAMES: Final = 500


@dataclass(frozen=True, slots=True)
class Batch:
    """The part of a bulk operation in one vhost. It has one audit log entry, and is undone as a whole."""

    broker: Broker
    targets: Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Selection:
    """The objects, such as queues, that a user selected for a bulk operation.

    `keys` holds the identifiers of the selected table rows. `title` is a label such as "Delete 5 queues".
    """

    operation: Operation
    batches: Sequence[Batch]
    keys: Sequence[str]
    title: str
    notes: tuple[str, ...] = ()


def run_bulk_operation(
    actor: Actor, selection: Selection, consent: Consent
) -> list[tuple[Broker, OperationResult | Job | ActionRefusedError]]:
    """Run an operation on all selected objects, and return one result per vhost.

    Raises ConfirmationRequiredError if the user hasn't confirmed the operation. Also raises InvalidValuesError,
    RefusedError (403) and ActionRefusedError.
    """
    operation = selection.operation
    counters: dict[int, QueueCounter] = {}
    counted = []
    effects = SideEffects()
    with ExitStack() as stack:
        for batch in selection.batches:
            broker = batch.broker
            steps = [
                Step(operation.name, add_default_close_reason(actor, operation.validate_input_with_defaults(target)))
                for target in batch.targets
            ]
            for step in steps:
                require_permission(actor, broker, operation.name, operation, step.values)
            with failures.convert_broker_errors(actor.rights, broker):
                if broker.pk not in counters:
                    counters[broker.pk] = stack.enter_context(QueueCounter(broker, patient=True))
                counted.append((broker, steps, find_losses(counters[broker.pk], steps)))
                find_side_effects(counters[broker.pk].calls, steps, effects)
        losses = tuple(loss for _, _, own in counted for loss in own)
        vhosts = {steps[0].values["vhost"] for _, steps, _ in counted}
        collected = (note for broker, steps, _ in counted for note in describe_collected_messages(broker, steps))
        preview = Preview(
            DestructiveAction.BULK_OPERATION,
            tuple({broker.pk: broker for broker, _, _ in counted}.values()),
            request=[operation.name, sorted(selection.keys)],
            title=selection.title,
            losses=losses,
            typed=str(len(selection.keys)) if operation.loses_messages or losses else "",
            notes=(*selection.notes, *effects.describe_deletions(), *collected),
            undo=describe_whether_undo_is_possible(operation) + effects.describe_unrestorable_objects(),
            always=True,
            vhost=vhosts.pop() if len(vhosts) == 1 else "",
        )
        allowance = require_confirmation(actor, preview, consent)
        results: list[tuple[Broker, OperationResult | Job | ActionRefusedError]] = []
        for broker, steps, own in counted:
            try:
                results.append(
                    (broker, _run_batch(actor, counters[broker.pk], steps, allowance.restrict_to_queues(own)))
                )
            except ActionRefusedError as error:
                results.append((broker, error))
    return results


def _run_batch(
    actor: Actor, counter: QueueCounter, steps: Sequence[Step], allowance: Allowance
) -> OperationResult | Job:
    broker, operation = counter.broker, OPERATIONS[steps[0].operation]
    names = [step.values["name"] for step in steps]
    subject = names[0] if len(names) == 1 else f"{len(names):,} {operation.object_kind_plural}"
    place = {"vhost": steps[0].values["vhost"], "name": subject}
    intent = {"names": names[:_AUDITED_NAMES], **allowance.to_audit_log_details()}
    with audit_operation(actor, broker, operation.name, operation, place, names, **intent) as done:
        if len(steps) > step_report.AT_ONCE:
            return _create_job(actor, broker, steps, allowance, done)
        report = OperationTotals(len(steps))
        runner = StepRunner(broker, done.entry_id, allowance, counter)
        run_steps(runner, steps, report, lambda error: failures.explain_broker_error(actor.rights, broker, error))
        done.detail = _describe_result(operation, report)
        if report.has_only_failed_steps:
            raise ActionRefusedError(done.detail)
    return OperationResult(done.entry_id, done.detail, has_undo(done.entry_id), report.deleted, bool(report.problems))


def _create_job(actor: Actor, broker: Broker, steps: Sequence[Step], allowance: Allowance, done: AuditedAction) -> Job:
    operation = OPERATIONS[steps[0].operation]
    params = {
        "operation": operation.name,
        "vhost": steps[0].values["vhost"],
        "every": [step.values for step in steps],
        "whole": actor.rights.can_see_whole_broker(broker.pk),
        "allowance": allowance.as_json(),
    }
    with transaction.atomic():
        title = f"{operation.button_label} {len(steps):,} {operation.object_kind_plural}"
        job = jobs.create_job(KIND, title=title, broker=broker, params=params, by_whom=actor.who)
        done.hand_over_to_background_job(job)
    return job


def run(running: RunningJob) -> None:
    """Run a bulk operation as a background job. If the job resumes after a crash, finished steps are skipped."""
    params, job = running.params, running.job
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("The broker was removed.")
    operation = OPERATIONS[params["operation"]]
    steps = [Step(operation.name, values) for values in params["every"]]
    report = OperationTotals(len(steps))
    try:
        with StepRunner(job.broker, job.audit_id, Allowance.from_json(params["allowance"])) as runner:
            run_steps(runner, steps, report, get_job_error_formatter(running), running)
    finally:
        running.detail = _describe_result(operation, report)


def _describe_result(operation: Operation, report: OperationTotals) -> str:
    done, total = report.states[State.DONE], format_count_with_noun(report.total, operation.kind.replace("_", " "))
    what = f"{done:,} of {total}" if done != report.total else report.last_subject if done == 1 else total
    return " ".join((f"{operation.button_label.removesuffix('e')}ed {what}.", *report.describe_step_outcomes()))
