"""One operation on many objects: a few while the user waits, and more in a job with progress."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Final

from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.operation import Operation, Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError
from dashboard.accounts.undo_log import has_undo
from dashboard.acting import failures, step_report
from dashboard.acting.operations import OperationResult, audited, require_permission, with_reason
from dashboard.acting.step_report import State, StepReport, explain_in_job, run_all
from dashboard.acting.steps import StepRunner
from dashboard.confirmations.allowance import Allowance
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview
from dashboard.queries.operations.effects import count_of, describe_undo
from dashboard.queries.operations.losses import count_with
from dashboard.queries.operations.queue_counter import QueueCounter
from dashboard.queries.operations.side_effects import SideEffects, find_side_effects

KIND: Final = "operations.many"
# The audit log lists this many names.
_AUDITED_NAMES: Final = 500


@dataclass(frozen=True, slots=True)
class Batch:
    """The values for some objects of one vhost. They get one audit entry, which undoes them together."""

    broker: Broker
    targets: Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class Selection:
    """What a user selected. `keys` identifies the selected rows, and `title` is like "Delete 5 queues"."""

    operation: Operation
    batches: Sequence[Batch]
    keys: Sequence[str]
    title: str
    notes: tuple[str, ...] = ()


def run_selection(
    actor: Actor, selection: Selection, consent: Consent
) -> list[tuple[Broker, OperationResult | Job | ActRefusedError]]:
    """Run an operation on a selection, which always needs a confirmation. Return what became of each batch.

    Raises InvalidValuesError, RefusedError (403) and ActRefusedError, which includes ConfirmationRequiredError.
    """
    operation = selection.operation
    counters: dict[int, QueueCounter] = {}
    counted = []
    effects = SideEffects()
    with ExitStack() as stack:
        for batch in selection.batches:
            broker = batch.broker
            steps = [Step(operation.name, with_reason(actor, operation.read(target))) for target in batch.targets]
            require_permission(actor, broker, operation.name, operation, steps[0].values)
            with failures.as_refusal(actor.rights, broker):
                if broker.pk not in counters:
                    counters[broker.pk] = stack.enter_context(QueueCounter(broker, patient=True))
                counted.append((broker, steps, count_with(counters[broker.pk], steps)))
                find_side_effects(counters[broker.pk].calls, steps, effects)
        losses = tuple(loss for _, _, own in counted for loss in own)
        vhosts = {steps[0].values["vhost"] for _, steps, _ in counted}
        preview = Preview(
            Destructive.BULK_OPERATION,
            tuple({broker.pk: broker for broker, _, _ in counted}.values()),
            request=[operation.name, sorted(selection.keys)],
            title=selection.title,
            losses=losses,
            typed=str(len(selection.keys)) if operation.loses_messages or losses else "",
            notes=(*selection.notes, *effects.notes()),
            undo=describe_undo(operation) + effects.undo_limit(),
            always=True,
            vhost=vhosts.pop() if len(vhosts) == 1 else "",
        )
        allowance = authorize(actor, preview, consent)
        results: list[tuple[Broker, OperationResult | Job | ActRefusedError]] = []
        for broker, steps, own in counted:
            try:
                results.append((broker, _run_batch(actor, counters[broker.pk], steps, allowance.restricted_to(own))))
            except ActRefusedError as error:
                results.append((broker, error))
    return results


def _run_batch(
    actor: Actor, counter: QueueCounter, steps: Sequence[Step], allowance: Allowance
) -> OperationResult | Job:
    broker, operation = counter.broker, OPERATIONS[steps[0].operation]
    names = [step.values["name"] for step in steps]
    subject = names[0] if len(names) == 1 else f"{len(names):,} {operation.things}"
    place = {"vhost": steps[0].values["vhost"], "name": subject}
    intent = {"names": names[:_AUDITED_NAMES], **allowance.for_audit()}
    with audited(actor, broker, operation.name, operation, place, **intent) as done:
        if len(steps) > step_report.AT_ONCE:
            return _create_job(actor, broker, steps, allowance, done)
        report = StepReport(len(steps))
        runner = StepRunner(broker, done.entry_id, allowance, counter)
        run_all(runner, steps, report, lambda error: failures.explain(actor.rights, broker, error))
        done.sentence = _describe(operation, report)
        if report.changed_nothing:
            raise ActRefusedError(done.sentence)
    return OperationResult(done.entry_id, done.sentence, has_undo(done.entry_id), report.deleted, bool(report.problems))


def _create_job(actor: Actor, broker: Broker, steps: Sequence[Step], allowance: Allowance, done: Act) -> Job:
    operation = OPERATIONS[steps[0].operation]
    params = {
        "operation": operation.name,
        "vhost": steps[0].values["vhost"],
        "every": [step.values for step in steps],
        "whole": actor.rights.sees_whole(broker.pk),
        "allowance": allowance.as_json(),
    }
    with transaction.atomic():
        title = f"{operation.verb} {len(steps):,} {operation.things}"
        job = jobs.create(KIND, title=title, broker=broker, params=params, by_whom=actor.who)
        done.goes_on_in(job)
    return job


def run(running: RunningJob) -> None:
    """Run a job's steps. After a crash, the recorded ones are only counted."""
    params, job = running.params, running.job
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("The broker was removed.")
    if "allowance" not in params:
        Act(job.audit_id).note(undo=running.progress.get("undo", []))
        running.sentence = "Stopped by a Warren upgrade. Select the remaining objects again."
        return
    operation = OPERATIONS[params["operation"]]
    steps = [Step(operation.name, values) for values in params["every"]]
    report = StepReport(len(steps))
    try:
        with StepRunner(job.broker, job.audit_id, Allowance.from_json(params["allowance"])) as runner:
            run_all(runner, steps, report, explain_in_job(running), running)
    finally:
        running.sentence = _describe(operation, report)


def _describe(operation: Operation, report: StepReport) -> str:
    done, total = report.states[State.DONE], count_of(report.total, operation.kind.replace("_", " "))
    what = f"{done:,} of {total}" if done != report.total else report.last_subject if done == 1 else total
    return " ".join((f"{operation.verb.removesuffix('e')}ed {what}.", *report.describe_rest()))
