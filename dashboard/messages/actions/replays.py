"""Audited actions on replays: dry run, start, pause, resume and cancel."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import timedelta
from itertools import islice
from typing import Literal

import msgspec
from django.db import transaction

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.archive_notes import (
    get_duplicate_warning,
)
from brokers.messages.archive_storage import iter_loaded_messages
from brokers.messages.archiving import get_archived_messages
from brokers.messages.errors import ArchiveUnreadableError, ReplayError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.read_decision import PeekRefusedError
from brokers.messages.replay.archive_source import row_to_delivery
from brokers.messages.replay.doubt_decisions import start_job_for_unconfirmed_messages
from brokers.messages.replay.dry_run import (
    EXAMINED_AT_MOST,
    SEARCHED_AT_MOST,
    dry_run_replay,
    forecast_replay_from_scan,
    forecast_replay_of_messages,
)
from brokers.messages.replay.dry_run_report import DryRun
from brokers.messages.replay.replay_job import describe_target, find_conflicting_job, start_replay
from brokers.messages.replay.spec import parse_replay_spec
from brokers.messages.undo.source import iter_source_messages
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import PermissionTarget, require_permission
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission
from dashboard.common import failures
from dashboard.common.confirmations.contract import UNCHECKED, Consent, require_confirmation
from dashboard.common.confirmations.preview import Preview
from dashboard.messages.actions.replay_confirmation import (
    can_replay_overflow_target_queue,
    confirm_replay,
    preview_marking_messages_as_delivered,
)
from dashboard.messages.actions.replay_request import (
    INVALID_RATE_DETAIL,
    MOST_A_SECOND,
    ReplayRequest,
    check_source_and_target,
)
from dashboard.messages.queries.replays.dry_run import DryRunSummary

Verb = Literal["pause", "resume", "cancel"]
VERBS: tuple[Verb, ...] = ("pause", "resume", "cancel")

# A running replay checks for a stop request twice a second, then waits for publisher confirms.
_STOPPING_S = 3.0
_DRY_RUN_AUDIT_INTERVAL = timedelta(minutes=10)


def simulate_replay(actor: Actor, broker: Broker, request: ReplayRequest) -> DryRun:
    """Report what a replay would do, without sending messages.

    Requires the same permissions and raises the same errors as starting the replay.
    """
    request = _validate_request(actor, broker, request)
    with (
        # Convert errors outside the audited action, so that the audit log keeps the broker's own error text for users
        # who see the whole broker.
        failures.convert_broker_errors(actor.rights, request.to_broker or broker),
        _audit_queue_action(
            actor, "letters.dry_run", broker, request, _build_audit_details_for_target(broker, request)
        ) as done,
    ):
        report = _perform_dry_run(actor, broker, request, check_source_and_target(actor.rights, broker, request))
        done.detail = (
            f"Read {format_count_with_noun(report.examined, 'message')}. Nothing was sent."
            if report.examined
            else report.why
        )
    return _hide_forbidden_values(actor, broker, request, report)


def refresh_dry_run(actor: Actor, broker: Broker, request: ReplayRequest) -> DryRun:
    """Like `simulate_replay`, but a user's repeated dry runs of a queue share one audit entry for a while."""
    request, ready = check_replay(actor, broker, request)
    recent = AuditEntry.objects.filter(
        at__gte=clock.now() - _DRY_RUN_AUDIT_INTERVAL,
        who=actor.who,
        action="letters.dry_run",
        broker=broker,
        vhost=request.vhost,
        subject=request.queue,
        outcome=ActionOutcome.DONE,
    )
    if not recent.exists():
        return simulate_replay(actor, broker, request)
    with failures.convert_broker_errors(actor.rights, request.to_broker or broker):
        return _hide_forbidden_values(actor, broker, request, _perform_dry_run(actor, broker, request, ready))


def check_replay(actor: Actor, broker: Broker, request: ReplayRequest) -> tuple[ReplayRequest, int | None]:
    """Return the normalized request and the number of ready messages. Raises the same errors as starting the replay."""
    require_permission(actor.rights, Permission.REPLAY, broker, request.vhost)
    request = _validate_request(actor, broker, request)
    with failures.convert_broker_errors(actor.rights, request.to_broker or broker):
        return request, check_source_and_target(actor.rights, broker, request)


def _hide_forbidden_values(actor: Actor, broker: Broker, request: ReplayRequest, report: DryRun) -> DryRun:
    """Remove the example values, which are message content, unless the user may peek."""
    if actor.rights.has_permission(Permission.PEEK, broker.pk, request.vhost):
        return report
    return replace(
        report,
        changes=tuple(replace(change, before="", after="") for change in report.changes),
        kept_headers=tuple(replace(header, value="") for header in report.kept_headers),
    )


def forecast_replay_from_stored_scan(actor: Actor, broker: Broker, request: ReplayRequest) -> DryRun:
    """Predict a replay's result from the messages that an earlier scan of the queue stored.

    No messages are read from the queue, so no audit log entry is written. Raises the same errors as starting the
    replay.
    """
    request, ready = check_replay(actor, broker, request)
    with failures.convert_broker_errors(actor.rights, request.to_broker or broker):
        return _perform_dry_run(actor, broker, request, ready)


def _perform_dry_run(actor: Actor, broker: Broker, request: ReplayRequest, ready: int | None) -> DryRun:
    if request.scanned is not None:
        where = request.to_broker or broker, request.target_vhost
        return forecast_replay_from_scan(request.scanned, request.job_spec, broker, where)
    try:
        if request.undo_of is not None:
            report = _simulate_replay_of_copies(broker, request, request.undo_of, ready or 0)
        elif request.from_archive:
            report = _simulate_replay_from_archive(broker, request)
        else:
            report = dry_run_replay(broker, request.job_spec, request.to_broker, actor.who)
    except (ArchiveUnreadableError, PeekRefusedError, QueueBusyError, ReplayError) as error:
        raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
    # The management API counts messages with a delay.
    return report if ready is None else replace(report, total=max(ready, report.examined))


def _simulate_replay_from_archive(broker: Broker, request: ReplayRequest) -> DryRun:
    rows = get_archived_messages(broker, request.vhost, request.queue)
    most = EXAMINED_AT_MOST if request.select.selects_all else SEARCHED_AT_MOST
    messages = (
        (row_to_delivery(row), get_duplicate_warning(row), row.group_key)
        for row in iter_loaded_messages(rows.values_list("pk", flat=True)[:most])
    )
    return forecast_replay_of_messages(
        messages, request.job_spec, broker, (request.to_broker or broker, request.target_vhost), rows.count()
    )


def _simulate_replay_of_copies(broker: Broker, request: ReplayRequest, job_id: int, total: int) -> DryRun:
    most = EXAMINED_AT_MOST if request.select.selects_all else SEARCHED_AT_MOST
    messages = ((message.raw, message.doubt, "") for message in islice(iter_source_messages(job_id), most))
    target = (request.to_broker or broker, request.target_vhost)
    return forecast_replay_of_messages(messages, request.job_spec, broker, target, total)


def start_audited_replay(
    actor: Actor,
    broker: Broker,
    request: ReplayRequest,
    summary: DryRunSummary | None = None,
    consent: Consent = UNCHECKED,
) -> Job:
    """Start a replay job. Requires the replay permission on the source and target vhosts.

    The job replays no more messages than the user confirmed in `consent`. If there was a dry run, pass its result as
    `summary` to store it with the job.

    Raises RefusedError, ActionRefusedError, UnavailableSourceOrTargetError and ConfirmationRequiredError. Raises
    BusyError if it conflicts with an unfinished job.
    """
    request = _validate_request(actor, broker, request)
    intent = {
        **_build_audit_details_for_target(broker, request),
        "first": request.first,
        "rate": request.rate,
        "canary": request.canary or None,
        "chosen": not request.select.selects_all,
        "groups": request.select.group_keys or None,
        "also_replayed_often": request.often or None,
        "pause_on_failures": request.pause_on_failures or None,
        "max_backlog": request.max_backlog,
        "undo_of": request.undo_of,
        "keeps_undo": request.job_spec.keeps_undo or None,
        **request.describe_message_options(),
    }
    if request.edit is not None:
        intent |= {"digest": request.select.digests[0], "edited": request.edited_parts, "original": "removed"}
    with (
        failures.convert_broker_errors(actor.rights, request.to_broker or broker),
        _audit_queue_action(actor, request.audit_action, broker, request, intent) as done,
    ):
        ready = check_source_and_target(actor.rights, broker, request)
        confirmed = confirm_replay(actor, broker, request, consent)
        request = confirmed.request
        done.add_details(first=request.first)
        if not confirmed.may_overflow:
            _refuse_if_target_would_overflow(actor, broker, request, ready)
        with transaction.atomic():
            job = start_replay(broker, request.job_spec, actor.who, request.to_broker, request.attachment)
            if summary is not None:
                job.progress = {"dry_run": msgspec.to_builtins(summary)}
                job.save(update_fields=["progress"])
            done.hand_over_to_background_job(job)
    return job


def _refuse_if_target_would_overflow(actor: Actor, broker: Broker, request: ReplayRequest, ready: int | None) -> None:
    """Raise ActionRefusedError if the replay would overflow a target queue and cause it to drop messages.

    Raises BrokerError if the check itself fails.
    """
    if find_conflicting_job(broker.pk, request.job_spec, request.attachment):
        return  # `start` refuses, and names that job
    # The job sets a temporary policy in any case, so its check may too.
    request = replace(request, allow_policy=True)
    if can_replay_overflow_target_queue(broker, request, ready) and (
        warnings := _perform_dry_run(actor, broker, request, ready).full
    ):
        raise ActionRefusedError(
            f"{' '.join(warnings)} Nothing was sent. To replay anyway, start with a dry run and confirm it."
        )


def preview_deleting_unconfirmed_messages(actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Count the messages that would be deleted if the user marked a replay's unconfirmed messages as delivered.

    A message is unconfirmed if the replay published it but got no publisher confirm. Raises RefusedError and
    ActionRefusedError.
    """
    if job.broker is None or job.is_live:
        raise ActionRefusedError(
            "Messages in doubt can be resolved only after the replay has ended, and only while its broker is still "
            "in Warren."
        )
    require_permission(actor.rights, Permission.REPLAY, job.broker, str(job.params["vhost"]))
    return preview_marking_messages_as_delivered(job, job.broker, lines)


def resolve_unconfirmed_messages(
    actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None, *, again: bool, consent: Consent = UNCHECKED
) -> Job:
    """Start a job to handle the messages that a replay published but that the broker never confirmed.

    If `again` is true, the job publishes them again. Otherwise it assumes that they were delivered, and deletes the
    originals from the source queue. Pass `lines` to handle only some of the messages, or None for all.

    Raises RefusedError and ActionRefusedError, or BusyError if the queue is being replayed.
    """
    action = "letters.send_again" if again else "letters.count_as_arrived"
    if again and parse_replay_spec(job.params).target.is_archive:
        action = "letters.archive"
    intent = {"letters": "all in doubt" if lines is None else len(lines)}
    with _audit_job_action(actor, action, job, intent, sends=again) as done:
        if not again:
            done.add_details(
                **require_confirmation(
                    actor, preview_deleting_unconfirmed_messages(actor, job, lines), consent
                ).to_audit_log_details()
            )
        try:
            with transaction.atomic():
                settling_job = start_job_for_unconfirmed_messages(job, lines, actor.who, again=again)
                done.hand_over_to_background_job(settling_job)
        except ReplayError as error:
            raise ActionRefusedError(error.detail) from error
    return settling_job


def set_replay_rate(actor: Actor, job: Job, rate: float | None) -> None:
    """Set the rate limit, in messages per second, of a replay that is paused or hasn't started.

    A `rate` of None removes the limit. Raises RefusedError and ActionRefusedError.
    """
    if rate is not None and not 0 < rate <= MOST_A_SECOND:
        raise ActionRefusedError(INVALID_RATE_DETAIL)
    _change_stopped_replay(actor, "letters.set_replay_rate", job, "rate", {"rate": rate})


def disable_replay_protection(actor: Actor, job: Job) -> None:
    """Let a paused replay send regardless of failures and backlog. Raises RefusedError and ActionRefusedError."""
    params = {"pause_on_failures": False, "max_backlog": None}
    _change_stopped_replay(actor, "letters.disable_replay_protection", job, "protection", params)


def disable_undo(actor: Actor, job: Job) -> None:
    """Let a paused job continue without new undo copies. Raises RefusedError and ActionRefusedError."""
    spec = parse_replay_spec(job.params)
    if spec.target.kind == "nowhere" and spec.settles is None and job.broker is not None:
        require_permission(actor.rights, Permission.PURGE, job.broker, spec.vhost)
    _change_stopped_replay(actor, "letters.disable_undo", job, "undo setting", {"keeps_undo": False})


def _change_stopped_replay(actor: Actor, action: str, job: Job, setting: str, params: Mapping[str, object]) -> None:
    with _audit_job_action(actor, action, job, params, sends=True), transaction.atomic():
        locked = Job.objects.select_for_update().get(pk=job.pk)
        if locked.state == JobState.RUNNING:
            raise ActionRefusedError(f"The replay is running. Pause it to change its {setting}.")
        if not locked.is_live:
            raise ActionRefusedError("The replay has ended.")
        locked.params = {**locked.params, **params}
        locked.save(update_fields=["params"])


def _validate_request(actor: Actor, broker: Broker, request: ReplayRequest) -> ReplayRequest:
    """Validate a replay request and the user's permissions on its target, and return the normalized request.

    Raises InvalidReplayError and RefusedError.
    """
    request = request.normalize(broker)
    request.validate()
    if request.away == "nowhere":
        require_permission(actor.rights, Permission.PURGE, broker, request.vhost)
    if request.to_broker is not None or request.to_vhost is not None:
        require_permission(actor.rights, Permission.REPLAY, request.to_broker or broker, request.target_vhost)
    return request


def pause_resume_or_cancel_replay(actor: Actor, job: Job, verb: Verb) -> Job:
    """Pause, resume or cancel a replay, and return the updated job.

    A running replay stops only after it finishes the messages in flight, so pausing or canceling may block briefly. To
    resume, the user needs the replay permission on the target vhost as well as the source.

    Raises RefusedError, and JobEndedError if the replay has ended.
    """
    with _audit_job_action(actor, f"letters.{verb}_replay", job, sends=verb == "resume") as done:
        steered = {"pause": jobs.pause_job, "resume": jobs.resume_job, "cancel": jobs.cancel_job}[verb](job.pk)
        end = clock.monotonic() + _STOPPING_S
        while steered.asked and steered.is_live and clock.monotonic() < end:
            clock.sleep(0.1)
            steered.refresh_from_db()
        stops = " It will stop after the messages in flight." if steered.asked else ""
        done.detail = f"The replay is {steered.state}.{stops}"
    return steered


def _audit_queue_action(
    actor: Actor, action: str, broker: Broker, request: ReplayRequest, intent: Mapping[str, object]
) -> AbstractContextManager[AuditedAction]:
    vhost, queue = request.vhost, request.queue
    return act(
        actor,
        action,
        needs=None,
        permission=Permission.REPLAY,
        broker=broker,
        vhost=vhost,
        subject=queue,
        intent=intent,
    )


def _audit_job_action(
    actor: Actor, action: str, job: Job, intent: Mapping[str, object] | None = None, *, sends: bool
) -> AbstractContextManager[AuditedAction]:
    """Return a context manager that authorizes and audits an action on a replay job.

    Pass `sends=True` if the action publishes messages. The user then needs the replay permission on the target vhost as
    well as the source.
    """
    return act(
        actor,
        action,
        needs=None,
        permission=Permission.REPLAY,
        broker=job.broker,
        vhost=str(job.params.get("vhost", "")),
        subject=f"replay {job.pk}",
        intent={"queue": job.params.get("queue", ""), **(intent or {})},
        also=_get_target_broker_and_vhost(job) if sends else None,
    )


def _get_target_broker_and_vhost(job: Job) -> PermissionTarget:
    """Return the broker and vhost that a replay publishes to, for use in a permission check.

    If that broker was removed from Warren, the result names no broker, so the check passes only for users who have the
    permission on all brokers.
    """
    target = parse_replay_spec(job.params).target
    broker = job.broker if target.broker_id is None else Broker.objects.filter(pk=target.broker_id).first()
    vhost = str(job.params["vhost"]) if target.vhost is None else target.vhost
    return PermissionTarget(broker, vhost if broker else "")


def _build_audit_details_for_target(broker: Broker, request: ReplayRequest) -> dict[str, object]:
    return {
        "to": describe_target(request.target, request.to_broker),
        "to_broker_id": (request.to_broker or broker).pk,
        "to_vhost": request.target_vhost,
    }
