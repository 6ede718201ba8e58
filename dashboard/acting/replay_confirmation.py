"""Binds a replay or a deletion of dead letters to its dry run: the job stops at the count that was shown."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from brokers.jobs.models import Job
from brokers.messages.queue_limits import limits_of
from brokers.messages.replay import ledger
from brokers.messages.replay.dry_run import ASKED_AT_MOST, DryRun, overfull
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.spec import spec_of
from brokers.rabbitmq.errors import ForbiddenError
from brokers.registry.models import Broker
from brokers.topology.reading import read_topology
from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.acting.replay_request import ReplayRequest
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Destructive, Loss, Preview

_NO_UNDO = "You cannot undo this."


@dataclass(frozen=True, slots=True)
class ConfirmedReplay:
    """`request.first` is at most the confirmed count. `may_overflow`: the dry run warned of a full target queue."""

    request: ReplayRequest
    may_overflow: bool


def preview_replay(broker: Broker, request: ReplayRequest, report: DryRun) -> Preview:
    """Return the preview of a dry run. Its losses are the messages that leave the source, and a full target's."""
    request = request.of(broker)
    losses = [_source_loss(broker, request, _count_selected(request, report))]
    if report.full:
        losses.append(_overflow_loss(broker, request))
    return replace(_describe(broker, request), losses=tuple(losses))


def confirm_replay(actor: Actor, broker: Broker, request: ReplayRequest, consent: Consent) -> ConfirmedReplay:
    """Use up the consent and limit the request to it. Raises ConfirmationRequiredError and ActRefusedError."""
    if request.away == "nowhere":
        consent = replace(consent, unchecked=False)
    allowance = authorize(actor, _describe(broker, request), consent)
    limits = (request.first, consent.expected_messages, allowance.limit_for(_source_loss(broker, request, None)))
    first = min((limit for limit in limits if limit is not None), default=None)
    if first == 0:
        raise ActRefusedError(
            "Nothing was started, because the confirmation covers no messages. Start with a new dry run."
        )
    may_overflow = bool(consent.token) and allowance.limit_for(_overflow_loss(broker, request)) is None
    return ConfirmedReplay(replace(request, first=first), may_overflow)


def could_overflow(broker: Broker, request: ReplayRequest, ready: int | None) -> bool:
    """Tell whether any possible target would drop messages if all `ready` ones went there. Raises BrokerError.

    It reads no message, unlike the dry run that finds out where they really go.
    """
    if request.away:
        return False
    target, vhost = request.to_broker or broker, request.target_vhost
    try:
        topology = read_topology(target, vhost)
    except ForbiddenError:
        return False  # a dry run would be refused too; the replay itself needs fewer permissions
    source = request.queue if (target, vhost) == (broker, request.vhost) and not request.inbox else None
    limited, limit_names = [], set[str]()
    for name, queue in topology.queues.items():
        limits = limits_of(msgspec.structs.replace(queue, effective_policy_definition=dict(topology.in_force(queue))))
        if limits and name != source and request.to_queue in {None, name} and queue.type != "stream":
            limited.append(queue)
            limit_names.update(limits)
    if ready is None or "max-length-bytes" in limit_names or len(limited) > ASKED_AT_MOST:
        return bool(limited)
    return bool(overfull(target, vhost, [(queue, min(ready, request.first or ready)) for queue in limited], 0))


def preview_arrived(job: Job, broker: Broker, lines: Sequence[tuple[int, int]] | None) -> Preview:
    """Return the preview of counting messages in doubt as arrived, which deletes them. `lines` None: all."""
    spec, selected = spec_of(job.params), None if lines is None else set(lines)
    in_doubt = ledger.lines(job.pk, {LetterOutcome.DOUBT})
    count = sum(selected is None or (line.page, line.place) in selected for line in in_doubt)
    return Preview(
        Destructive.DELETE_DEAD_LETTERS,
        (broker,),
        {"replay": job.pk, "lines": None if selected is None else sorted(selected)},
        "Mark as delivered and delete",
        (Loss(broker.name, spec.vhost, spec.queue, count, detail=f"In doubt after replay {job.pk}."),),
        typed=spec.queue,
        notes=("Any message that did not reach the target will be lost.",),
        undo=_NO_UNDO,
    )


def _describe(broker: Broker, request: ReplayRequest) -> Preview:
    deletes = request.away == "nowhere"
    return Preview(
        Destructive.DELETE_DEAD_LETTERS if deletes else Destructive.REPLAY,
        (broker,) if request.to_broker is None else (broker, request.to_broker),
        msgspec.to_builtins(request.spec),
        f"{'Delete' if deletes else 'Replay'} messages from {request.queue}",
        typed=request.queue if deletes else "",
        undo=_NO_UNDO if deletes else "",
        always=True,
    )


def _count_selected(request: ReplayRequest, report: DryRun) -> int:
    """Return the most messages that the request selects. Those that the dry run didn't read may all match."""
    most = min(report.total, request.first or report.total, len(request.select.digests) or report.total)
    return min(most, report.chosen) if report.examined >= report.total else most


def _source_loss(broker: Broker, request: ReplayRequest, count: int | None) -> Loss:
    detail = "Archived in Warren." if request.inbox else "Messages that arrive later stay in the queue."
    return Loss(broker.name, request.vhost, request.queue, count, detail=detail)


def _overflow_loss(broker: Broker, request: ReplayRequest) -> Loss:
    return Loss((request.to_broker or broker).name, request.target_vhost, "Full target queues", None, kind="overflow")
