"""Importing definitions: the preview, and the run itself, which is a job if there are many objects."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final

from django.db import transaction
from django.http import Http404

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, Stop
from brokers.rabbitmq.definitions.comparison import Comparison, Difference, Status
from brokers.rabbitmq.definitions.import_plan import describe_undo, plan_import
from brokers.rabbitmq.definitions.sections import PARAMETERS, SECTIONS
from brokers.registry.models import Broker
from brokers.topology import definition_uploads
from dashboard.accounts.audit import Act, Actor, ActRefusedError, Via, act, by_start
from dashboard.accounts.guards import Place, require
from dashboard.accounts.rights import Role
from dashboard.acting import failures
from dashboard.acting.definitions_run import ImportResult, ImportRun, count_changes, full_name
from dashboard.acting.steps import StepRunner
from dashboard.confirmations.allowance import Allowance
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Destructive, Preview
from dashboard.queries.operations.losses import count_with
from dashboard.queries.operations.queue_counter import QueueCounter
from dashboard.queries.operations.side_effects import find_side_effects

KIND: Final = "definitions.import"
# An import of more objects runs as a job.
MAX_INLINE: Final = 50
_NAMES_LOGGED: Final = 500
_JOB_LIFETIME_MS: Final = 24 * definition_uploads.HOUR_MS


def default_selection(comparison: Comparison, *, delete_extra: bool) -> list[Difference]:
    """Return what RabbitMQ's own import would change, and with `delete_extra` also what only the broker has.

    Raises ActRefusedError for `delete_extra` with a faulty file, where an object can look extra because of a typo.
    """
    if delete_extra and comparison.problems:
        first = comparison.problems[0]
        raise ActRefusedError(
            f"Extra objects are deleted only if the whole file can be imported. Fix {first.what} first: {first.reason}"
        )
    return [
        difference
        for difference in comparison.differences
        if difference.can_apply and (delete_extra or difference.status is not Status.EXTRA)
    ]


def preview_import(actor: Actor, broker: Broker, vhost: str, differences: Sequence[Difference]) -> Preview:
    """Count the messages that an import would destroy. Raises RefusedError (403) and ActRefusedError."""
    require(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        return _preview(counter, vhost, differences)


def _preview(counter: QueueCounter, vhost: str, differences: Sequence[Difference]) -> Preview:
    broker = counter.broker
    steps = [batch.step for batch in plan_import(differences) if batch.step is not None]
    losses, effects = count_with(counter, steps), find_side_effects(counter.calls, steps)
    deletions = sum(difference.status is Status.EXTRA for difference in differences)
    preview = Preview(
        Destructive.IMPORT,
        (broker,),
        request=[vhost, hashlib.sha256("".join(difference.key for difference in differences).encode()).hexdigest()],
        title=f"Import {count_changes(len(differences))}",
        losses=losses,
        notes=(f"{deletions:,} object{'s' * (deletions != 1)} will be deleted.", *effects.notes()) if deletions else (),
        undo=describe_undo(differences) + effects.undo_limit(),
        always=bool(deletions),
    )
    return preview if preview.messages == 0 else replace(preview, typed=vhost or broker.name)


def start_import(
    actor: Actor,
    broker: Broker,
    vhost: str,
    differences: Sequence[Difference],
    consent: Consent,
    *,
    on_progress: Callable[[int, int], None] | None = None,
) -> ImportResult | Job:
    """Apply differences from `definitions.diff`, as one audit entry that can be undone.

    Returns a job if there are many, unless the caller waits with `on_progress(sent, total)`.
    Raises RefusedError (403), ConfirmationRequiredError and ActRefusedError.
    """
    require(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    if not differences:
        return ImportResult(None, total=0, applied=0, message="Nothing to import.")
    with failures.as_refusal(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        allowance = authorize(actor, _preview(counter, vhost, differences), consent)
        with _audited(actor, broker, vhost, differences, allowance) as entry:
            if len(differences) > MAX_INLINE and on_progress is None:
                with transaction.atomic():
                    job = _queue_job(actor, broker, vhost, differences, allowance, entry.entry_id)
                    entry.goes_on_in(job)
                return job
            runner = StepRunner(broker, entry.entry_id, allowance, counter)
            importer = ImportRun(runner, vhost, differences, sees_whole=actor.rights.sees_whole(broker.pk))
            while importer.send_next():
                if on_progress is not None:
                    on_progress(importer.sent, len(differences))
            result = importer.finish(actor)
            entry.sentence = result.message
    return result


def _audited(
    actor: Actor, broker: Broker, vhost: str, differences: Sequence[Difference], allowance: Allowance
) -> AbstractContextManager[Act]:
    beyond_vhost = any(
        difference.vhost != vhost or not difference.section.in_vhost or difference.section is PARAMETERS
        for difference in differences
    )
    names = [f"{difference.status} {full_name(difference, vhost)}" for difference in differences[:_NAMES_LOGGED]]
    return act(
        actor,
        KIND,
        needs=Role.ADMINISTRATOR,
        broker=broker,
        vhost=vhost,
        also=Place(broker) if beyond_vhost else None,
        subject=count_changes(len(differences)),
        intent={"steps": names, **allowance.for_audit()},
    )


def job_or_404(actor: Actor, broker: Broker, job_id: int) -> Job:
    """Return an import job if the user may import where it runs. Raises Http404."""
    job = Job.objects.filter(pk=job_id, kind=KIND, broker=broker).first()
    if job is None or not actor.rights.may(Role.ADMINISTRATOR, broker.pk, job.params["vhost"] or None):
        raise Http404("There is no such import.")
    return job


def run(running: RunningJob) -> None:
    """Run the rest of an import job."""
    job, params = running.job, running.params
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("The broker was removed.")
    try:
        rows = definition_uploads.open_upload(job.broker, _job_owner(job.audit_id), params["upload"])
    except definition_uploads.UploadExpiredError as error:
        raise JobFailedError(str(error)) from error
    differences = [Difference(Status(status), SECTIONS[name], new, old) for status, name, new, old in rows]
    allowance = Allowance.from_json(running.progress.get("allowance", params["allowance"]))
    with StepRunner(job.broker, job.audit_id, allowance) as runner:
        importer = ImportRun(runner, params["vhost"], differences, sees_whole=params["sees_whole"])
        importer.position = running.progress.get("position", 0)
        importer.errors = dict(running.progress.get("errors", {}))
        importer.stopped = running.progress.get("stopped", "")
        try:
            running.check()
            while importer.send_next():
                progress = {"position": importer.position, "errors": dict(importer.errors), "stopped": importer.stopped}
                running.save(counts={"sent": importer.sent}, progress={**progress, "allowance": allowance.as_json()})
                running.check()
        except Stop as stop:
            if stop.reason is Reason.CANCELLED:
                importer.stopped = "The import was canceled."
                _finish_job(running, importer)
            raise
        _finish_job(running, importer)
    if importer.stopped:
        raise JobFailedError(running.sentence)


def _finish_job(running: RunningJob, importer: ImportRun) -> None:
    # The user's permission was checked when the job was queued.
    result = importer.finish(replace(by_start(), who=running.job.by_whom, via=Via(running.params["via"])))
    running.save(counts={"applied": result.applied}, progress={"failures": result.failures})
    running.sentence = result.message
    definition_uploads.delete_upload(running.params["upload"])


def _queue_job(
    actor: Actor, broker: Broker, vhost: str, differences: Sequence[Difference], allowance: Allowance, entry_id: int
) -> Job:
    rows = [[row.status, row.section.name, row.record, row.current] for row in differences]
    params = {
        "vhost": vhost,
        "total": len(differences),
        "upload": definition_uploads.store_upload(broker, _job_owner(entry_id), rows, _JOB_LIFETIME_MS),
        "allowance": allowance.as_json(),
        "sees_whole": actor.rights.sees_whole(broker.pk),
        "via": actor.via.value,
    }
    title, source = f"Import {count_changes(len(differences))}", f"definitions:{broker.pk}:{vhost}"
    try:
        return jobs.create(KIND, title=title, source=source, broker=broker, params=params, by_whom=actor.who)
    except jobs.BusyError as error:
        raise ActRefusedError(
            f"Another import is still running (job {error.job.pk}). Wait for it to finish."
        ) from error


def _job_owner(entry_id: int) -> str:
    return f"entry:{entry_id}"
