"""Audited actions on a new replay: dry run and start."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import timedelta
from itertools import islice

import msgspec
from django.db import transaction

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs.models import Job
from brokers.messages.archive_notes import get_duplicate_warning
from brokers.messages.archive_storage import iter_loaded_messages
from brokers.messages.archiving import get_archived_messages
from brokers.messages.errors import ArchiveUnreadableError, ReplayError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.read_decision import PeekRefusedError
from brokers.messages.replay.archive_source import row_to_delivery
from brokers.messages.replay.dry_run import (
    EXAMINED_AT_MOST,
    SEARCHED_AT_MOST,
    dry_run_replay,
    forecast_replay_from_scan,
    forecast_replay_of_messages,
)
from brokers.messages.replay.dry_run_report import DryRun
from brokers.messages.replay.replay_job import describe_target, find_conflicting_job, start_replay
from brokers.messages.undo.source import iter_source_messages
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionOutcome, ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.guards import require_permission
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Permission
from dashboard.common import failures
from dashboard.common.confirmations.contract import UNCHECKED, Consent
from dashboard.messages.actions.replay_confirmation import can_replay_overflow_target_queue, confirm_replay
from dashboard.messages.actions.replay_request import ReplayRequest, check_source_and_target
from dashboard.messages.queries.replays.dry_run import DryRunSummary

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


def _build_audit_details_for_target(broker: Broker, request: ReplayRequest) -> dict[str, object]:
    return {
        "to": describe_target(request.target, request.to_broker),
        "to_broker_id": (request.to_broker or broker).pk,
        "to_vhost": request.target_vhost,
    }
