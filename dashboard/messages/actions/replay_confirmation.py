"""Limits a replay or deletion to the number of messages that the user confirmed."""

import hashlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

import msgspec

from brokers.jobs.models import Job
from brokers.messages.jobs.preview.target_warnings import ASKED_AT_MOST, describe_overflows, find_dropping_limits
from brokers.messages.ledger.doubt_decisions import list_doubts, require_ended_job
from brokers.messages.ledger.spec import Spec, change_options, parse_replay_spec
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.messages.sending.undo.availability import UndoOffer, check_undo, forecast_undo_space
from brokers.rabbitmq.errors import ForbiddenError
from brokers.topology.reading import fetch_topology
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.erase import convert_errors
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.queries.replays.redeliveries import fetch_redelivery_warning
from dashboard.messages.queries.replays.undo import describe_duplicate_risk

# Assumed sizes in bytes: a dry run measures only bodies, and sometimes reads no messages.
_PROPERTIES_SIZE = 1024
_BODY_SIZE = 4096


def preview_replay(request: JobRequest, report: DryRun) -> Preview:
    """Preview how many messages will leave the source, and warn if a full target queue would drop messages."""
    spec = request.spec
    losses = [_describe_source_loss(request, _estimate_max_count(spec, report))]
    if report.full and spec.max_backlog is None:
        losses.append(_describe_overflow_loss(request))
    warning = ""
    if not spec.from_archive and (report.stay or not spec.select.selects_all):
        removed_count = report.chosen - sum(stay.count for stay in report.stay)
        warning = fetch_redelivery_warning(request.broker, spec.vhost, spec.queue, removed_count)
    if spec.undo_of is not None:
        warning = describe_duplicate_risk(Job.objects.get(pk=spec.undo_of))
    undo = "" if spec.archives else _forecast_undo(spec, report).value
    return replace(_build_base_preview(request), losses=tuple(losses), warning=warning, undo=undo)


def _forecast_undo(spec: Spec, report: DryRun) -> UndoOffer:
    if not spec.keeps_undo or spec.undo_of is not None:
        return check_undo(is_wanted=spec.keeps_undo)
    size = (report.size or _BODY_SIZE) + _PROPERTIES_SIZE
    return forecast_undo_space(_estimate_max_count(spec, report), size, is_replay=spec.is_for_consumers)


def confirm_replay(actor: Actor, request: JobRequest, consent: Consent) -> tuple[int | None, bool]:
    """Return the number of messages that the user confirmed, and whether they accepted a target queue's overflow.

    Raises ConfirmationRequiredError and ActionRefusedError.
    """
    allowance = require_confirmation(actor, _build_base_preview(request), consent)
    confirmed = allowance.get_confirmed_message_count(_describe_source_loss(request, None))
    limits = (request.spec.first, consent.expected_messages, confirmed)
    first = min((limit for limit in limits if limit is not None), default=None)
    if first == 0:
        raise ActionRefusedError(
            "Nothing was started, because the confirmation covers no messages. Start with a new dry run."
        )
    overflow_limit = allowance.get_confirmed_message_count(_describe_overflow_loss(request))
    return first, bool(consent.token) and overflow_limit is None


def can_overflow_target_queue(request: JobRequest, ready: int | None) -> bool:
    """Return whether replaying the source queue's `ready` messages could overflow a target queue.

    This function doesn't read them, so it checks every queue that could receive them. Raises BrokerError.
    """
    spec = request.spec
    try:
        topology = fetch_topology(request.target_broker, spec.target_vhost)
    except ForbiddenError:
        return False  # a dry run would be refused too; the replay itself needs fewer permissions
    source = spec.queue if request.stays_in_vhost and not spec.from_archive else None
    names = [name for name in topology.queues if name != source and request.target_queue in {None, name}]
    limited = {name: limits for name in names if (limits := find_dropping_limits(topology, name))}
    limits_bytes = any("max-length-bytes" in limits for limits in limited.values())
    if ready is None or limits_bytes or len(limited) > ASKED_AT_MOST:
        return bool(limited)
    counts = Counter(dict.fromkeys(limited, min(ready, spec.first or ready)))
    return bool(describe_overflows(request.target_broker, spec.target_vhost, topology, counts, 0))


def preview_marking_messages_as_delivered(job: Job, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Preview the deletion of the originals of messages in doubt. Raises ActionRefusedError."""
    with convert_errors():
        broker = require_ended_job(job)
    spec = parse_replay_spec(job.params)
    count = len(list_doubts(job, lines))
    return Preview(
        DestructiveAction.DELETE_DEAD_LETTERS,
        (broker,),
        {"replay": job.pk, "lines": None if lines is None else sorted(set(lines))},
        "Mark as delivered and delete" if spec.target else "Delete messages in doubt",
        (Loss(broker.name, spec.vhost, spec.queue, count, detail=f"In doubt after replay {job.pk}."),),
        typed=spec.queue,
        notes=("Warren has no evidence that these messages arrived. Any that did not reach the target will be lost.",)
        if not spec.deletes
        else (),
        undo=(UndoOffer.AVAILABLE if spec.keeps_undo else UndoOffer.SKIPPED).value,
        warning="" if spec.from_archive else fetch_redelivery_warning(broker, spec.vhost, spec.queue, count),
        is_explicit=True,
    )


def _build_base_preview(request: JobRequest) -> Preview:
    # These change how messages are read and routed, but not how many may be moved, or to which queues.
    spec = change_options(request.spec, allow_policy=False, retry_answers={})
    return Preview(
        DestructiveAction.DELETE_DEAD_LETTERS if spec.deletes else DestructiveAction.REPLAY,
        tuple(dict.fromkeys((request.broker, request.target_broker))),
        [msgspec.to_builtins(spec), hashlib.sha256(msgspec.msgpack.encode(request.attachment)).hexdigest()],
        f"{'Delete' if spec.deletes else 'Replay'} messages from {spec.queue}",
        typed=spec.queue if spec.deletes else "",
        always=True,
        is_explicit=not spec.deletes,
    )


def _estimate_max_count(spec: Spec, report: DryRun) -> int:
    """Return an upper bound on the number of messages that match the job's filters."""
    most = min(report.total, spec.first or report.total, spec.select.count or report.total)
    return min(most, report.chosen) if report.examined >= report.total else most


def _describe_source_loss(request: JobRequest, count: int | None) -> Loss:
    spec = request.spec
    detail = "Archived in Warren." if spec.from_archive else "Messages that arrive later stay in the queue."
    return Loss(request.broker.name, spec.vhost, spec.queue, count, detail=detail)


def _describe_overflow_loss(request: JobRequest) -> Loss:
    return Loss(request.target_broker.name, request.spec.target_vhost, "Full target queues", None, kind="overflow")
