"""Starts the jobs that put back archived messages or undo copies. Both require the replay permission."""

import math
from typing import Final

from django.db import transaction
from django.db.models import QuerySet

from brokers.core.units.plurals import format_message_count
from brokers.jobs.models import Job
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.attempts import count_returned_originals
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import (
    DEFAULT_BACKLOG,
    PutBackInArchiveSpec,
    PutBackSpec,
    change_options,
    parse_replay_spec,
)
from brokers.messages.ledger.state import load_state
from brokers.messages.models import ArchivedMessage
from brokers.messages.sending.preparing.dry_run_report import DAMAGED
from brokers.messages.store.undo_copies import summarize_undo_copies
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.erase import convert_errors
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.synchronous_jobs import run_job_for_request

# By default, *Put back* leaves the originals whose message has already come back.
SKIPS_RETURNED: Final = True
_ACTION: Final = "letters.put_back"


def start_put_back(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    messages: QuerySet[ArchivedMessage] | None = None,
    shown_count: float = math.inf,
) -> Job:
    """Start returning archived messages, by default all, to their queue. Raises ActionRefusedError and BusyError."""
    with act_on_queue(actor, _ACTION, Permission.REPLAY, broker, vhost, queue) as done:
        ids = _select_messages(broker, vhost, queue, messages)
        if not ids:
            raise ActionRefusedError("These messages are no longer in the archive.")
        # Messages that were being replayed may have returned to the archive since the user saw it.
        if len(ids) > shown_count:
            raise ActionRefusedError(
                "The archive has changed since you opened this page. Review the messages, then try again."
            )
        spec = PutBackSpec(vhost, queue, first=len(ids), has_archive_ids=True, max_backlog=DEFAULT_BACKLOG)
        with transaction.atomic():
            job = start_replay(broker, spec, actor.who, attachment=Attachment(archive_ids=ids))
            done.hand_over_to_background_job(job)
    return job


def put_back_and_wait(
    actor: Actor,
    broker: Broker,
    vhost: str,
    queue: str,
    messages: QuerySet[ArchivedMessage],
    max_backlog: int | None = DEFAULT_BACKLOG,
) -> int:
    """Return archived messages to their queue, and return how many. Raises ActionRefusedError if any stay."""
    with act_on_queue(actor, _ACTION, Permission.REPLAY, broker, vhost, queue) as done:
        ids = _select_messages(broker, vhost, queue, messages)
        count = 0
        if ids:
            spec = PutBackSpec(vhost, queue, first=len(ids), has_archive_ids=True, max_backlog=max_backlog)
            job = run_job_for_request(actor, broker, spec, ids, done)
            count = job.counts["put_back"]
            if count < len(ids):
                stayed = f"{len(ids) - count:,} of {format_message_count(len(ids))} stayed in the archive."
                raise ActionRefusedError(f"{stayed} {_explain_first_failure(job)}".strip())
        done.detail = f"Put {format_message_count(count)} back in the queue."
    return count


def start_undo_put_back(
    actor: Actor, job: Job, *, skips_returned: bool = SKIPS_RETURNED, max_backlog: int | None = DEFAULT_BACKLOG
) -> Job:
    """Start returning a job's undo copies to where they came from. Raises ActionRefusedError and BusyError."""
    original = parse_replay_spec(job.params)
    with act_on_queue(actor, _ACTION, Permission.REPLAY, job.broker, original.vhost, original.queue) as done:
        done.add_details(undo_of=job.pk)
        broker, count = require_undo_copies(job)
        if skips_returned:
            with convert_errors():
                skipped = count_returned_originals(job.pk).total()
            done.add_details(skipped=skipped)
            count -= skipped
        if not count:
            raise ActionRefusedError("Nothing was put back, because every message has already come back.")
        kind = PutBackInArchiveSpec if returns_to_archive(job) else PutBackSpec
        spec = kind(original.vhost, original.queue, first=count, undo_of=job.pk, skips_returned=skips_returned)
        with transaction.atomic():
            started = start_replay(broker, change_options(spec, max_backlog=max_backlog), actor.who)
            done.hand_over_to_background_job(started)
    return started


def require_undo_copies(job: Job) -> tuple[Broker, int]:
    """Return a finished job's broker and its number of copies. Raises ActionRefusedError if it has none."""
    if job.is_live:
        raise ActionRefusedError(f"Job {job.pk} has not ended. Wait for it, or cancel it first.")
    count = summarize_undo_copies(job.pk).count
    if job.broker is None or not count:
        raise ActionRefusedError(
            f"Job {job.pk} has no originals in the archive. They may have been used or erased, or have expired."
        )
    return job.broker, count


def returns_to_archive(job: Job) -> bool:
    """Return whether putting back a job's undo copies archives them, instead of publishing them to the queue."""
    spec = parse_replay_spec(job.params)
    while spec.undo_of is not None and (earlier := Job.objects.filter(pk=spec.undo_of).first()):
        spec = parse_replay_spec(earlier.params)
    return spec.from_archive or is_collected(job.broker_id or 0, spec.vhost, spec.queue)


def _select_messages(
    broker: Broker, vhost: str, queue: str, messages: QuerySet[ArchivedMessage] | None
) -> tuple[int, ...]:
    if is_collected(broker.pk, vhost, queue):
        raise ActionRefusedError(f"Warren would archive the messages again. Stop following {queue} first.")
    rows = get_archived_messages(broker, vhost, queue)
    if messages is not None:
        rows &= messages
    return tuple(rows.values_list("pk", flat=True))


def _explain_first_failure(job: Job) -> str:
    for line in ledger.iter_logged_messages(job.pk, ledger.STAYS):
        reason = line.entry.note or f"The message was {line.outcome.description}."
        if load_state(job.progress).refused_queues:
            return f"{reason} To answer, use POST /replays/{job.pk}/doesnt-retry."
        return reason
    return DAMAGED if job.counts.get("damaged") else ""
