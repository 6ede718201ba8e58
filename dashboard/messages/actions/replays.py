"""Audited actions on a new replay: dry run and start. `authorize_replay` has checked the permissions."""

from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import timedelta
from itertools import islice

import msgspec
from django.db import transaction

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs.models import Job
from brokers.messages.errors import ArchiveUnreadableError, ReplayError
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.jobs.preview.dry_run import (
    EXAMINED_AT_MOST,
    SEARCHED_AT_MOST,
    dry_run_replay,
    forecast_replay_from_scan,
    forecast_replay_of_messages,
)
from brokers.messages.jobs.sources.archive_source import row_to_delivery
from brokers.messages.jobs.sources.undo_source import iter_source_messages
from brokers.messages.ledger.replay_job import find_conflicting_job, start_replay
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.messages.sending.preparing.dry_run_report import DAMAGED, DryRun, HeldBackCount
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.notes import get_duplicate_warning
from brokers.messages.store.storage import iter_loaded_messages
from brokers.messages.store.undo_copies import count_damaged_copies
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission
from dashboard.common import failures
from dashboard.common.confirmations.contract import Consent
from dashboard.messages.actions.replay_authorization import Attempt, ReplayAccess, describe_attempt
from dashboard.messages.actions.replay_choices import save_retry_answers
from dashboard.messages.actions.replay_confirmation import can_replay_overflow_target_queue, confirm_replay
from dashboard.messages.actions.replay_request import ReplayRequest, check_source_and_target
from dashboard.messages.queries.replays.dry_run import DryRunSummary

_DRY_RUN_AUDIT_INTERVAL = timedelta(minutes=10)


def simulate_replay(access: ReplayAccess, request: ReplayRequest) -> DryRun:
    """Report what a replay would do, without sending messages.

    Raises the same errors as starting the replay.
    """
    actor, broker = access.actor, access.broker
    request = access.validate_request(request)
    with (
        # Convert errors outside the audited action, so that the audit log keeps the broker's own error text for users
        # who see the whole broker.
        failures.convert_broker_errors(actor.rights, request.to_broker or broker),
        _audit(access, request, "dry_run") as done,
    ):
        report = _perform_dry_run(actor, broker, request, check_source_and_target(actor.rights, broker, request))
        done.detail = (
            f"Read {format_count_with_noun(report.examined, 'message')}. Nothing was sent."
            if report.examined
            else report.why
        )
    return _hide_forbidden_values(actor, broker, request, report)


def refresh_dry_run(access: ReplayAccess, request: ReplayRequest) -> DryRun:
    """Like `simulate_replay`, but a user's repeated dry runs of a queue share one audit entry for a while."""
    actor, broker = access.actor, access.broker
    request, ready = check_replay(access, request)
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
        return simulate_replay(access, request)
    with failures.convert_broker_errors(actor.rights, request.to_broker or broker):
        return _hide_forbidden_values(actor, broker, request, _perform_dry_run(actor, broker, request, ready))


def check_replay(access: ReplayAccess, request: ReplayRequest) -> tuple[ReplayRequest, int | None]:
    """Return the normalized request and the number of ready messages. Raises the same errors as starting the replay."""
    actor, broker = access.actor, access.broker
    request = access.validate_request(request)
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


def forecast_replay_from_stored_scan(access: ReplayAccess, request: ReplayRequest) -> DryRun:
    """Predict a replay's result from the messages that an earlier scan of the queue stored.

    No messages are read from the queue, so no audit log entry is written. Raises the same errors as starting the
    replay.
    """
    actor, broker = access.actor, access.broker
    request, ready = check_replay(access, request)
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
    report = forecast_replay_of_messages(
        messages, request.job_spec, broker, (request.to_broker or broker, request.target_vhost), rows.count()
    )
    return _add_damaged(report, request, rows.filter(segment__in=get_damaged_segments()).count())


def _simulate_replay_of_copies(broker: Broker, request: ReplayRequest, job_id: int, total: int) -> DryRun:
    most = EXAMINED_AT_MOST if request.select.selects_all else SEARCHED_AT_MOST
    messages = ((one.raw, str(one.doubt.label), "") for one in islice(iter_source_messages(job_id), most))
    target = (request.to_broker or broker, request.target_vhost)
    report = forecast_replay_of_messages(messages, request.job_spec, broker, target, total)
    return _add_damaged(report, request, count_damaged_copies(job_id))


def _add_damaged(report: DryRun, request: ReplayRequest, count: int) -> DryRun:
    if request.first:
        count = min(count, request.first - report.chosen)
    if count <= 0:
        return report
    stay = (*report.stay, HeldBackCount(DAMAGED, count))
    return replace(report, examined=report.examined + count, chosen=report.chosen + count, stay=stay)


def start_audited_replay(
    access: ReplayAccess,
    request: ReplayRequest,
    consent: Consent,
    summary: DryRunSummary | None = None,
) -> Job:
    """Start a replay job.

    The job replays no more messages than the user confirmed in `consent`. If there was a dry run, pass its result as
    `summary` to store it with the job.

    Raises RefusedError, ActionRefusedError, UnavailableSourceOrTargetError and ConfirmationRequiredError. Raises
    BusyError if it conflicts with an unfinished job.
    """
    actor, broker = access.actor, access.broker
    request = access.validate_request(request)
    with (
        failures.convert_broker_errors(actor.rights, request.to_broker or broker),
        _audit(access, request, "start") as done,
    ):
        ready = check_source_and_target(actor.rights, broker, request)
        confirmed = confirm_replay(actor, broker, request, consent)
        request = confirmed.request
        done.add_details(first=request.first)
        # A paced replay sends only what fits.
        if request.max_backlog is None and not confirmed.may_overflow:
            _refuse_if_target_would_overflow(actor, broker, request, ready)
        with transaction.atomic():
            job = start_replay(broker, request.job_spec, actor.who, request.to_broker, request.attachment)
            if summary is not None:
                job.progress = {"dry_run": msgspec.to_builtins(summary)}
                job.save(update_fields=["progress"])
            done.hand_over_to_background_job(job)
    save_retry_answers(actor, request.to_broker or broker, request.target_vhost, request.retry_answers)
    return job


def _refuse_if_target_would_overflow(actor: Actor, broker: Broker, request: ReplayRequest, ready: int | None) -> None:
    """Raise ActionRefusedError if the replay would overflow a target queue and cause it to drop messages.

    Raises BrokerError if the check itself fails.
    """
    if find_conflicting_job(broker.pk, request.job_spec, request.attachment, actor.who):
        return  # `start` refuses, and names that job
    # The job sets a temporary policy in any case, so its check may too.
    request = replace(request, allow_policy=True)
    if can_replay_overflow_target_queue(broker, request, ready) and (
        warnings := _perform_dry_run(actor, broker, request, ready).full
    ):
        raise ActionRefusedError(
            f"{' '.join(warnings)} Nothing was sent. To replay anyway, start with a dry run and confirm it."
        )


def _audit(access: ReplayAccess, request: ReplayRequest, attempt: Attempt) -> AbstractContextManager[AuditedAction]:
    action, intent = describe_attempt(access.broker, request, attempt)
    return act(
        access.actor,
        action,
        needs=None,
        broker=access.broker,
        vhost=request.vhost,
        subject=request.queue,
        intent=intent,
    )
