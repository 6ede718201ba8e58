"""Limits a replay or deletion to the number of messages that the user confirmed."""

import hashlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from brokers.jobs.models import Job
from brokers.messages.jobs.preview.target_warnings import ASKED_AT_MOST, describe_overflows, find_dropping_limits
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.messages.sending.undo.availability import UndoOffer, forecast_undo_space
from brokers.rabbitmq.errors import ForbiddenError
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.replay_request import ReplayRequest
from dashboard.messages.queries.replays.redeliveries import fetch_redelivery_warning
from dashboard.messages.queries.replays.undo import describe_duplicate_risk

# Assumed sizes in bytes: a dry run measures only bodies, and sometimes reads no messages.
_PROPERTIES_SIZE = 1024
_BODY_SIZE = 4096


@dataclass(frozen=True, slots=True)
class ConfirmedReplay:
    """A replay request, limited to the number of messages that the user confirmed.

    `may_overflow` is True if the user was warned that a target queue could overflow, and confirmed anyway.
    """

    request: ReplayRequest
    may_overflow: bool


def preview_replay(broker: Broker, request: ReplayRequest, report: DryRun) -> Preview:
    """Turn the results of a dry run into the preview that the user must confirm before a replay.

    The preview shows how many messages will leave the source queue, and warns if a full target queue would drop
    messages.
    """
    request = request.normalize(broker)
    losses = [
        _build_preview_item_for_source_queue(broker, request, _estimate_max_selected_message_count(request, report))
    ]
    if report.full and request.max_backlog is None:
        losses.append(_build_preview_item_for_full_queues(broker, request))
    warning = ""
    if not request.from_archive and (report.stay or not request.select.selects_all):
        removed_count = report.chosen - sum(stay.count for stay in report.stay)
        warning = fetch_redelivery_warning(broker, request.vhost, request.queue, removed_count)
    if request.undo_of is not None:
        warning = describe_duplicate_risk(Job.objects.get(pk=request.undo_of))
    offer = forecast_undo(request, report)
    undo = offer.value if offer else ""
    return replace(_build_base_preview(broker, request), losses=tuple(losses), warning=warning, undo=undo)


def forecast_undo(request: ReplayRequest, report: DryRun) -> UndoOffer | None:
    """Refine a normalized request's offer with the size of its messages."""
    if request.undo is not UndoOffer.AVAILABLE or request.undo_of is not None:
        return request.undo
    count = _estimate_max_selected_message_count(request, report)
    return forecast_undo_space(count, (report.size or _BODY_SIZE) + _PROPERTIES_SIZE, is_replay=not request.away)


def confirm_replay(actor: Actor, broker: Broker, request: ReplayRequest, consent: Consent) -> ConfirmedReplay:
    """Check the user's confirmation, and limit the replay to the confirmed number of messages.

    Raises ConfirmationRequiredError and ActionRefusedError.
    """
    allowance = require_confirmation(actor, _build_base_preview(broker, request), consent)
    limits = (
        request.first,
        consent.expected_messages,
        allowance.get_confirmed_message_count(_build_preview_item_for_source_queue(broker, request, None)),
    )
    first = min((limit for limit in limits if limit is not None), default=None)
    if first == 0:
        raise ActionRefusedError(
            "Nothing was started, because the confirmation covers no messages. Start with a new dry run."
        )
    may_overflow = (
        bool(consent.token)
        and allowance.get_confirmed_message_count(_build_preview_item_for_full_queues(broker, request)) is None
    )
    return ConfirmedReplay(replace(request, first=first), may_overflow)


def can_replay_overflow_target_queue(broker: Broker, request: ReplayRequest, ready: int | None) -> bool:
    """Return whether replaying the source queue's ready messages could overflow a target queue.

    `ready` is the number of those messages. This function doesn't read them, so it can't tell where they would be
    routed, and checks every queue that could receive them. Raises BrokerError.
    """
    if request.away:
        return False
    target, vhost = request.to_broker or broker, request.target_vhost
    try:
        topology = fetch_topology(target, vhost)
    except ForbiddenError:
        return False  # a dry run would be refused too; the replay itself needs fewer permissions
    source = request.queue if (target, vhost) == (broker, request.vhost) and not request.from_archive else None
    names = [name for name in topology.queues if name != source and request.to_queue in {None, name}]
    limited = {name: limits for name in names if (limits := find_dropping_limits(topology, name))}
    limits_bytes = any("max-length-bytes" in limits for limits in limited.values())
    if ready is None or limits_bytes or len(limited) > ASKED_AT_MOST:
        return bool(limited)
    counts = Counter(dict.fromkeys(limited, min(ready, request.first or ready)))
    return bool(describe_overflows(target, vhost, topology, counts, 0))


def preview_marking_messages_as_delivered(job: Job, broker: Broker, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Return a preview of marking replayed messages as delivered, although the broker never confirmed them.

    Marking them deletes the originals from the source queue. `lines` lists the messages to mark by their positions in
    the replay's log, or is None to mark all unconfirmed messages.
    """
    spec, selected = parse_replay_spec(job.params), None if lines is None else set(lines)
    in_doubt = ledger.iter_logged_messages(job.pk, {MessageOutcome.DOUBT})
    count = sum(selected is None or (line.batch, line.place) in selected for line in in_doubt)
    return Preview(
        DestructiveAction.DELETE_DEAD_LETTERS,
        (broker,),
        {"replay": job.pk, "lines": None if selected is None else sorted(selected)},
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


def _build_base_preview(broker: Broker, request: ReplayRequest) -> Preview:
    deletes = request.away == "nowhere"
    # These change how messages are read and routed, but not how many may be moved, or to which queues.
    spec = replace(request, allow_policy=False, retry_answers={}).job_spec
    return Preview(
        DestructiveAction.DELETE_DEAD_LETTERS if deletes else DestructiveAction.REPLAY,
        (broker,) if request.to_broker is None else (broker, request.to_broker),
        [msgspec.to_builtins(spec), hashlib.sha256(msgspec.msgpack.encode(request.attachment)).hexdigest()],
        f"{'Delete' if deletes else 'Replay'} messages from {request.queue}",
        typed=request.queue if deletes else "",
        always=True,
        is_explicit=not deletes,
    )


def _estimate_max_selected_message_count(request: ReplayRequest, report: DryRun) -> int:
    """Return an upper bound on the number of messages that match the replay's filters."""
    most = min(report.total, request.first or report.total, request.select.count or report.total)
    return min(most, report.chosen) if report.examined >= report.total else most


def _build_preview_item_for_source_queue(broker: Broker, request: ReplayRequest, count: int | None) -> Loss:
    detail = "Archived in Warren." if request.from_archive else "Messages that arrive later stay in the queue."
    return Loss(broker.name, request.vhost, request.queue, count, detail=detail)


def _build_preview_item_for_full_queues(broker: Broker, request: ReplayRequest) -> Loss:
    return Loss((request.to_broker or broker).name, request.target_vhost, "Full target queues", None, kind="overflow")
