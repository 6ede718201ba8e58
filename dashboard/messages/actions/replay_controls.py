"""Audited actions on an existing replay: pause, resume, cancel, change settings and resolve messages in doubt."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Literal

from django.db import transaction

from brokers.core import clock
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.doubt_decisions import start_job_for_unconfirmed_messages
from brokers.messages.ledger.spec import change_options, parse_replay_spec, serialize_replay_spec
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction, record_refusal
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import Preview
from dashboard.messages.actions.erase import convert_errors
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.replay_confirmation import preview_marking_messages_as_delivered
from dashboard.messages.queries.replays.job_permissions import describe_missing_job_permission

Verb = Literal["pause", "resume", "cancel"]
VERBS: tuple[Verb, ...] = ("pause", "resume", "cancel")

# A running replay checks for a stop request twice a second, then waits for publisher confirms.
_STOPPING_S = 3.0


def pause_resume_or_cancel_replay(actor: Actor, job: Job, verb: Verb) -> Job:
    """Return the updated job. Raises RefusedError, and JobEndedError if the replay has ended.

    A running replay stops only after it finishes the messages in flight, so pausing or canceling may block briefly.
    """
    with _audit_job_action(actor, f"letters.{verb}_replay", job, only_stops=verb != "resume") as done:
        steered = {"pause": jobs.pause_job, "resume": jobs.resume_job, "cancel": jobs.cancel_job}[verb](job.pk)
        end = clock.monotonic() + _STOPPING_S
        while steered.asked and steered.is_live and clock.monotonic() < end:
            clock.sleep(0.1)
            steered.refresh_from_db()
        stops = " It will stop after the messages in flight." if steered.asked else ""
        done.detail = f"The replay is {steered.state}.{stops}"
    return steered


def preview_deleting_unconfirmed_messages(actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Preview marking a replay's messages in doubt as delivered. Raises RefusedError and ActionRefusedError."""
    if refusal := describe_missing_job_permission(actor.rights, job):
        raise RefusedError(refusal)
    return preview_marking_messages_as_delivered(job, lines)


def resolve_unconfirmed_messages(
    actor: Actor, job: Job, lines: Sequence[tuple[int, int]] | None, *, again: bool, consent: Consent
) -> Job:
    """Start a job to handle the messages that a replay published but that the broker never confirmed.

    If `again` is true, the job publishes them again. Otherwise it assumes that they were delivered, and deletes the
    originals from the source queue. Pass `lines` to handle only some of the messages, or None for all.

    Raises RefusedError and ActionRefusedError, or BusyError if the queue is being replayed.
    """
    action = "letters.send_again" if again else "letters.count_as_arrived"
    if again and parse_replay_spec(job.params).archives:
        action = "letters.archive"
    intent = {"letters": "all in doubt" if lines is None else len(lines)}
    with _audit_job_action(actor, action, job, intent) as done:
        if not again:
            preview = preview_marking_messages_as_delivered(job, lines)
            done.add_details(**require_confirmation(actor, preview, consent).to_audit_log_details())
        with convert_errors(), transaction.atomic():
            settling_job = start_job_for_unconfirmed_messages(job, lines, actor.who, again=again)
            done.hand_over_to_background_job(settling_job)
    return settling_job


def set_replay_rate(actor: Actor, job: Job, rate: float | None) -> None:
    """Set or remove the limit of a job that isn't running. Raises RefusedError and ActionRefusedError."""
    if rate != parse_replay_spec(job.params).rate:
        _change_stopped_replay(actor, "letters.set_replay_rate", job, "rate", {"rate": rate})


def disable_replay_protection(actor: Actor, job: Job) -> None:
    """Pause a replay, and let it ignore failures and backlog. Raises RefusedError and ActionRefusedError."""
    if job.state == JobState.RUNNING:
        pause_resume_or_cancel_replay(actor, job, "pause")
    params: dict[str, object] = {"pause_on_failures": False, "max_backlog": None}
    if parse_replay_spec(job.params).max_backlog is not None:
        params["keeps_length_limits"] = True
    _change_stopped_replay(actor, "letters.disable_replay_protection", job, "protection", params)


def disable_undo(actor: Actor, job: Job) -> None:
    """Let a paused job continue without new undo copies. Raises RefusedError and ActionRefusedError."""
    params = {"keeps_undo": False, "keeps_unanswered": False}
    _change_stopped_replay(actor, "letters.disable_undo", job, "undo setting", params)


def _change_stopped_replay(actor: Actor, action: str, job: Job, setting: str, params: Mapping[str, object]) -> None:
    with _audit_job_action(actor, action, job, params), transaction.atomic():
        locked = Job.objects.select_for_update().get(pk=job.pk)
        if locked.state == JobState.RUNNING:
            raise ActionRefusedError(f"The replay is running. Pause it to change its {setting}.")
        if not locked.is_live:
            raise ActionRefusedError("The replay has ended.")
        locked.params = serialize_replay_spec(change_options(parse_replay_spec(locked.params), **params))
        locked.save(update_fields=["params"])


def _audit_job_action(
    actor: Actor, action: str, job: Job, intent: Mapping[str, object] | None = None, *, only_stops: bool = False
) -> AbstractContextManager[AuditedAction]:
    """Authorize and audit an action on a job. Stopping one requires only the replay permission on its source."""
    vhost = str(job.params.get("vhost", ""))
    subject = f"replay {job.pk}"
    intent = {"queue": job.params.get("queue", ""), **(intent or {})}
    if not only_stops and (refusal := describe_missing_job_permission(actor.rights, job)):
        record_refusal(actor, action, refusal, broker=job.broker, vhost=vhost, subject=subject, intent=intent)
        raise RefusedError(refusal)
    return act_on_queue(actor, action, Permission.REPLAY, job.broker, vhost, job.params.get("queue"), intent, subject)
