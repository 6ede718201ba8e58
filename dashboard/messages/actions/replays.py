"""Audited actions on a new replay: dry run and start. `authorize_replay` has checked the permissions."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from datetime import timedelta

import msgspec
from django.db import transaction

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs.models import Job
from brokers.messages.errors import ArchiveUnreadableError, ReplayError
from brokers.messages.jobs.preview.dry_run import (
    dry_run_replay,
    forecast_replay_from_scan,
    forecast_replay_of_stored_messages,
)
from brokers.messages.ledger.replay_job import find_conflicting_job, start_replay
from brokers.messages.ledger.spec import Spec, change_options
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.messages.sending.preparing.dry_run_report import DryRun
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError, Actor, AuditedAction
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.replay_authorization import Attempt, ReplayAccess, describe_attempt
from dashboard.messages.actions.replay_choices import save_retry_answers
from dashboard.messages.actions.replay_confirmation import can_overflow_target_queue, confirm_replay
from dashboard.messages.actions.replay_request import JobRequest, check_source_and_target
from dashboard.messages.queries.replays.dry_run import DryRunSummary

_DRY_RUN_AUDIT_INTERVAL = timedelta(minutes=10)


def simulate_replay(access: ReplayAccess, request: JobRequest) -> DryRun:
    """Report what a job would do, without sending messages. Raises the same errors as starting it."""
    with _audit(access, request, "dry_run") as done:
        report = _perform_dry_run(access.actor, request, check_source_and_target(access.actor.rights, request))
        read = f"Read {format_count_with_noun(report.examined, 'message')}. Nothing was sent."
        done.detail = read if report.examined else report.why
    return report


def refresh_dry_run(access: ReplayAccess, request: JobRequest) -> DryRun:
    """Like `simulate_replay`, but a user's repeated dry runs of a queue share one audit entry for a while.

    Scanned messages need no entry, because their dry run doesn't read the queue.
    """
    actor = access.actor
    recent = AuditEntry.objects.filter(
        at__gte=clock.now() - _DRY_RUN_AUDIT_INTERVAL,
        who=actor.who,
        action="letters.dry_run",
        broker=request.broker,
        vhost=request.spec.vhost,
        subject=request.spec.queue,
        outcome=ActionOutcome.DONE,
    )
    with handle_request(access, request):
        ready = check_source_and_target(actor.rights, request)
        if request.scanned is not None or recent.exists():
            return _perform_dry_run(actor, request, ready)
    return simulate_replay(access, request)


def _limit_to_teams(actor: Actor, request: JobRequest) -> Spec:
    teams = actor.rights.get_team_limit(Permission.REPLAY, request.target_broker.pk, request.spec.target_vhost)
    return change_options(request.spec, target_teams=teams)


def _perform_dry_run(actor: Actor, request: JobRequest, ready: int | None) -> DryRun:
    broker = request.broker
    spec = _limit_to_teams(actor, request)
    if request.scanned is not None:
        return forecast_replay_from_scan(request.scanned, spec, broker, request.target_broker)
    try:
        if spec.from_archive:
            report = forecast_replay_of_stored_messages(spec, broker, request.target_broker, ready or 0)
        else:
            report = dry_run_replay(broker, spec, request.target_broker, actor.who)
    except (ArchiveUnreadableError, PeekRefusedError, QueueBusyError, ReplayError) as error:
        raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
    if not actor.rights.has_permission(Permission.PEEK, broker.pk, spec.vhost, spec.queue):
        # The example values are message content.
        changes = tuple(replace(change, before="", after="") for change in report.changes)
        headers = tuple(replace(header, value="") for header in report.kept_headers)
        report = replace(report, changes=changes, kept_headers=headers)
    # The management API counts messages with a delay.
    return report if ready is None else replace(report, total=max(ready, report.examined))


def start_audited_replay(
    access: ReplayAccess, request: JobRequest, consent: Consent, summary: DryRunSummary | None = None
) -> Job:
    """Start a job for no more messages than the user confirmed. `summary` is its dry run's result, to store with it.

    Raises RefusedError, ActionRefusedError and ConfirmationRequiredError. Raises BusyError if the job conflicts with
    an unfinished one.
    """
    actor = access.actor
    with _audit(access, request, "start") as done:
        ready = check_source_and_target(actor.rights, request)
        first, may_overflow = confirm_replay(actor, request, consent)
        done.add_details(first=first)
        spec = change_options(_limit_to_teams(actor, request), first=first)
        # A paced replay sends only what fits.
        if spec.target and spec.max_backlog is None and not may_overflow:
            _refuse_if_target_would_overflow(actor, replace(request, spec=spec), ready)
        with transaction.atomic():
            job = start_replay(request.broker, spec, actor.who, request.target_broker, request.attachment)
            if summary is not None:
                job.progress = {"dry_run": msgspec.to_builtins(summary)}
                job.save(update_fields=["progress"])
            done.hand_over_to_background_job(job)
    save_retry_answers(actor, request.target_broker, spec.target_vhost, spec.retry_answers)
    return job


def _refuse_if_target_would_overflow(actor: Actor, request: JobRequest, ready: int | None) -> None:
    """Raise ActionRefusedError if a target queue would drop messages, or BrokerError if the check itself fails."""
    if find_conflicting_job(request.broker.pk, request.spec, request.attachment, actor.who):
        return  # `start_replay` refuses, and names that job
    # The job sets a temporary policy in any case, so its check may too.
    request = replace(request, spec=change_options(request.spec, allow_policy=True))
    if can_overflow_target_queue(request, ready) and (warnings := _perform_dry_run(actor, request, ready).full):
        raise ActionRefusedError(
            f"{' '.join(warnings)} Nothing was sent. To replay anyway, start with a dry run and confirm it."
        )


def handle_request(access: ReplayAccess, request: JobRequest) -> AbstractContextManager[None]:
    """Refuse an invalid or unauthorized request. In the `with` block, a BrokerError becomes an ActionRefusedError."""
    access.require_scope(request)
    request.validate()
    return failures.convert_broker_errors(access.actor.rights, request.target_broker)


@contextmanager
def _audit(access: ReplayAccess, request: JobRequest, attempt: Attempt) -> Iterator[AuditedAction]:
    action, intent = describe_attempt(request, attempt)
    vhost = request.spec.vhost
    queue = request.spec.queue
    # Repeating a check that depends on a team's grant makes the job stop if the queue changes its owner.
    needed = (Permission.REPLAY, Permission.PURGE) if request.spec.deletes else (Permission.REPLAY,)
    has_permission = access.actor.rights.has_permission
    permission = next((one for one in needed if not has_permission(one, request.broker.pk, vhost)), None)
    with (
        # Convert errors outside the audited action, so that the audit log keeps the broker's own error text.
        handle_request(access, request),
        act_on_queue(access.actor, action, permission, request.broker, vhost, queue, intent) as done,
    ):
        yield done
