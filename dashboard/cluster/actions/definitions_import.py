"""Previews and runs imports of definitions files. Large imports run in a background job."""

import hashlib
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final

from django.db import transaction
from django.http import Http404

from brokers.core.clock import HOUR_MS
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, StopJob
from brokers.rabbitmq.definitions.comparison import Comparison, Difference, Status
from brokers.rabbitmq.definitions.import_plan import describe_what_undo_restores, list_import_steps
from brokers.rabbitmq.definitions.sections import PARAMETERS, SECTIONS, VHOSTS
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.models import Broker
from brokers.topology import definition_uploads
from dashboard.accounts.audit import ActionRefusedError, ActionSource, Actor, AuditedAction, act, get_startup_actor
from dashboard.accounts.guards import PermissionTarget, require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions.definitions_run import (
    DefinitionsImporter,
    ImportResult,
    format_change_count,
    format_object_name,
)
from dashboard.cluster.queries.import_access import check_access_changes
from dashboard.common import failures
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Preview
from dashboard.operations.actions.steps import StepRunner
from dashboard.operations.queries.effects import describe_default_queue_type_changes
from dashboard.operations.queries.losses import find_losses
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.route_losses import describe_missing_dead_letter_exchanges
from dashboard.operations.queries.side_effects import find_side_effects

KIND: Final = "definitions.import"
# An import of more objects runs as a job.
MAX_INLINE: Final = 50
_NAMES_LOGGED: Final = 500
_JOB_LIFETIME_MS: Final = 24 * HOUR_MS


def select_changes_to_import_by_default(comparison: Comparison, *, delete_extra: bool) -> list[Difference]:
    """Return the differences to import by default, which are the ones that RabbitMQ's own import would apply.

    With `delete_extra`, the result also includes deleting the extra objects of the file's sections. In that case,
    ActionRefusedError is raised if the file has errors, because a typo could otherwise delete an object. An argument
    of the wrong type always raises it.
    """
    if invalid := next((entry for entry in comparison.left_out if entry.stops_import), None):
        raise ActionRefusedError(f"Nothing was imported. Fix {invalid.what} first: {invalid.reason}")
    if delete_extra and comparison.unimportable_entries:
        first = comparison.unimportable_entries[0]
        raise ActionRefusedError(
            f"Extra objects are deleted only if the whole file can be imported. Fix {first.what} first: {first.reason}"
        )
    pruned = comparison.listed_sections if delete_extra else ()
    applicable = (difference for difference in comparison.differences if difference.can_apply)
    return [one for one in applicable if one.status is not Status.EXTRA or one.section.name in pruned]


def preview_import(actor: Actor, broker: Broker, vhost: str, differences: Sequence[Difference]) -> Preview:
    """Count the messages that an import would destroy. Raises RefusedError (403) and ActionRefusedError."""
    require_role(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        return _build_preview(actor, counter, vhost, differences)


def _build_preview(actor: Actor, counter: QueueCounter, vhost: str, differences: Sequence[Difference]) -> Preview:
    broker = counter.broker
    steps = list_import_steps(differences)
    losses, effects = find_losses(counter, steps), find_side_effects(counter.calls, steps)
    deletions = sum(difference.status is Status.EXTRA for difference in differences)
    deleted = (f"{format_count_with_noun(deletions, 'object')} will be deleted.", *effects.describe_deletions())
    warnings = describe_default_queue_type_changes(counter.calls, _list_vhost_changes(differences))
    # Only an administrator of the whole broker may import, or see, its users.
    access = check_access_changes(broker, differences if actor.rights.has_role(Role.ADMINISTRATOR, broker.pk) else ())
    has_warning = warnings or access.warning or access.notes
    preview = Preview(
        DestructiveAction.IMPORT,
        (broker,),
        request=[vhost, hashlib.sha256("".join(difference.key for difference in differences).encode()).hexdigest()],
        title=f"Import {format_change_count(len(differences))}",
        losses=losses,
        vhost=vhost,
        warning=access.warning,
        notes=(
            *(deleted if deletions else ()),
            *warnings,
            *access.notes,
            *describe_missing_dead_letter_exchanges(counter.calls, steps),
        ),
        undo=describe_what_undo_restores(differences) + effects.describe_unrestorable_objects(),
        # A warning must not stop a script.
        always=bool(deletions or access.locks_out or (has_warning and actor.via is ActionSource.PAGE)),
    )
    is_harmless = preview.lost_message_count == 0 and not access.locks_out
    return preview if is_harmless else replace(preview, typed=vhost or broker.name)


def _list_vhost_changes(differences: Sequence[Difference]) -> list[Step]:
    """These include a default queue type that RabbitMQ resets because the file omits it."""
    changed = (one for one in differences if one.section is VHOSTS and one.status is Status.CHANGED)
    return [
        Step("vhost.set", {"vhost": one.name, **{change.setting: change.new for change in one.changes}})
        for one in changed
    ]


def start_import(
    actor: Actor,
    broker: Broker,
    vhost: str,
    differences: Sequence[Difference],
    consent: Consent,
) -> ImportResult | Job:
    """Import the selected definition changes as one audited action that can be undone.

    For a large import, this starts a background job and returns it. A local command may have no worker, so its
    import always runs synchronously.

    Raises RefusedError (403), ConfirmationRequiredError and ActionRefusedError.
    """
    require_role(actor.rights, Role.ADMINISTRATOR, broker, vhost)
    if not differences:
        return ImportResult(None, total=0, applied=0, message="Nothing to import.")
    with failures.convert_broker_errors(actor.rights, broker), QueueCounter(broker, patient=True) as counter:
        preview = _build_preview(actor, counter, vhost, differences)
        allowance = require_confirmation(actor, preview, consent)
        with _audit_import(actor, broker, vhost, differences, allowance) as entry:
            if len(differences) > MAX_INLINE and actor.via is not ActionSource.COMMAND:
                with transaction.atomic():
                    job = _enqueue_import_job(
                        actor, broker, vhost, differences, allowance, entry.entry_id, preview.warning
                    )
                    entry.hand_over_to_background_job(job)
                return job
            runner = StepRunner(broker, entry.entry_id, allowance, counter)
            # A script doesn't see the preview.
            runner.notes.append(preview.warning)
            importer = DefinitionsImporter(
                runner, vhost, differences, sees_whole=actor.rights.can_see_whole_broker(broker.pk)
            )
            while importer.send_next_batch():
                pass
            result = importer.verify_import_and_build_result(actor)
            entry.detail = result.message
    return result


def _audit_import(
    actor: Actor, broker: Broker, vhost: str, differences: Sequence[Difference], allowance: Allowance
) -> AbstractContextManager[AuditedAction]:
    beyond_vhost = any(
        difference.vhost != vhost or not difference.section.in_vhost or difference.section is PARAMETERS
        for difference in differences
    )
    names = [
        f"{difference.status} {format_object_name(difference, vhost)}" for difference in differences[:_NAMES_LOGGED]
    ]
    return act(
        actor,
        KIND,
        needs=Role.ADMINISTRATOR,
        broker=broker,
        vhost=vhost,
        also=PermissionTarget(broker) if beyond_vhost else None,
        subject=format_change_count(len(differences)),
        intent={"steps": names, **allowance.to_audit_log_details()},
    )


def get_import_job_or_404(actor: Actor, broker: Broker, job_id: int) -> Job:
    """Return an import job. Raises Http404 unless the user is an administrator of the job's broker or vhost."""
    job = Job.objects.filter(pk=job_id, kind=KIND, broker=broker).first()
    if job is None or not actor.rights.has_role(Role.ADMINISTRATOR, broker.pk, job.params["vhost"] or None):
        raise Http404("There is no such import.")
    return job


def run(running: RunningJob) -> None:
    """Run a definitions import as a background job. An interrupted job resumes where it stopped."""
    job, params = running.job, running.params
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("The broker was removed.")
    try:
        rows = definition_uploads.load_upload(job.broker, _format_upload_owner(job.audit_id), params["upload"])
    except definition_uploads.UploadExpiredError as error:
        raise JobFailedError(str(error)) from error
    differences = [Difference(Status(status), SECTIONS[name], new, old) for status, name, new, old in rows]
    allowance = Allowance.from_json(running.progress.get("allowance", params["allowance"]))
    with StepRunner(job.broker, job.audit_id, allowance) as runner:
        importer = DefinitionsImporter(runner, params["vhost"], differences, sees_whole=params["sees_whole"])
        runner.notes.append(params.get("warning", ""))
        importer.position = running.progress.get("position", 0)
        importer.errors = dict(running.progress.get("errors", {}))
        importer.stopped = running.progress.get("stopped", "")
        try:
            running.raise_if_stop_requested()
            while importer.send_next_batch():
                progress = {"position": importer.position, "errors": dict(importer.errors), "stopped": importer.stopped}
                running.save_progress(
                    counts={"sent": importer.sent_object_count}, progress={**progress, "allowance": allowance.as_json()}
                )
                running.raise_if_stop_requested()
        except StopJob as stop:
            if stop.reason is Reason.CANCELLED:
                importer.stopped = "The import was canceled."
                _finish_job(running, importer)
            raise
        _finish_job(running, importer)
    if importer.stopped:
        raise JobFailedError(running.detail)


def _finish_job(running: RunningJob, importer: DefinitionsImporter) -> None:
    # The user's permission was checked when the job was queued.
    result = importer.verify_import_and_build_result(
        replace(get_startup_actor(), who=running.job.by_whom, via=ActionSource(running.params["via"]))
    )
    running.save_progress(counts={"applied": result.applied}, progress={"failures": result.failures})
    running.detail = result.message
    definition_uploads.delete_upload(running.params["upload"])


def _enqueue_import_job(
    actor: Actor,
    broker: Broker,
    vhost: str,
    differences: Sequence[Difference],
    allowance: Allowance,
    entry_id: int,
    warning: str,
) -> Job:
    rows = [[row.status, row.section.name, row.record, row.current] for row in differences]
    params = {
        "vhost": vhost,
        "total": len(differences),
        "upload": definition_uploads.store_upload(broker, _format_upload_owner(entry_id), rows, _JOB_LIFETIME_MS),
        "allowance": allowance.as_json(),
        "sees_whole": actor.rights.can_see_whole_broker(broker.pk),
        "via": actor.via.value,
        "warning": warning,
    }
    title, source = f"Import {format_change_count(len(differences))}", f"definitions:{broker.pk}:{vhost}"
    try:
        return jobs.create_job(KIND, title=title, source=source, broker=broker, params=params, by_whom=actor.who)
    except jobs.BusyError as error:
        raise ActionRefusedError(
            f"Another import is still running (job {error.job.pk}). Wait for it to finish."
        ) from error


def _format_upload_owner(entry_id: int) -> str:
    return f"entry:{entry_id}"
