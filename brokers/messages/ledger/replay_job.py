"""Starts replay jobs. A queue has either one job, or several that use only its stored messages."""

import hashlib
import json
import secrets

import msgspec
from django.db import transaction
from django.db.models import Q, QuerySet

from brokers.jobs import services as jobs
from brokers.jobs.models import LIVE, Job, JobState
from brokers.messages.content.job_grouping import save_job_grouping
from brokers.messages.ledger.attachment import Attachment, save_attachment
from brokers.messages.ledger.spec import REPLAY, Spec, parse_replay_spec, serialize_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.registry.models import Broker


def build_queue_lock_key(broker_id: int, vhost: str, queue: str) -> str:
    """Return the `Job.source` of the jobs on a queue, its archive and its undo copies."""
    return json.dumps([broker_id, vhost, queue])


def get_exclusive_jobs(broker_id: int, vhost: str, queue: str) -> QuerySet[Job]:
    """Return the jobs, in any state, that need a queue to themselves."""
    return Job.objects.filter(source=build_queue_lock_key(broker_id, vhost, queue), share_key=None)


def find_conflicting_job(broker_id: int, spec: Spec, attachment: Attachment | None, by_whom: str) -> Job | None:
    """Return an unfinished job that keeps this one from starting."""
    others = _get_overlapping_jobs(broker_id, spec, attachment)
    return next((job for job in others if not _is_replaced(job, spec, by_whom)), None)


def _get_overlapping_jobs(broker_id: int, spec: Spec, attachment: Attachment | None) -> QuerySet[Job]:
    others = Job.objects.filter(source=build_queue_lock_key(broker_id, spec.vhost, spec.queue), state__in=LIVE)
    if share_key := _build_share_key(spec, attachment):
        return others.filter(Q(share_key=None) | Q(share_key=share_key))
    return others


def _is_replaced(job: Job, spec: Spec, by_whom: str) -> bool:
    """A script can only repeat its request, so a job that paused for lack of space must not block that."""
    if job.state != JobState.PAUSED or job.by_whom != by_whom or not load_state(job.progress).lacks_space:
        return False
    earlier = parse_replay_spec(job.params)
    return (earlier.select, earlier.from_archive, earlier.undo_of) == (spec.select, spec.from_archive, spec.undo_of)


def _build_share_key(spec: Spec, attachment: Attachment | None) -> str | None:
    """Return a key that is the same for a repeated request, or None if the job must run alone."""
    # Resolving doubts would report a message that another job has claimed as missing.
    if spec.uses_queue or spec.settles is not None:
        return None
    if spec.undo_of is not None:
        return f"undo {spec.undo_of}"
    if spec.deletes and spec.select.count is None:
        # Only a count was confirmed. Newer messages would take the place of those that another job removes.
        return None
    # A selection from a scan shrinks while its job runs, and its last message leaves last.
    last_digest = attachment.digests[-1:] if attachment else ()
    request = (spec.target, msgspec.structs.replace(spec.select, from_scan=None), last_digest)
    return hashlib.sha256(msgspec.json.encode(request, order="deterministic")).hexdigest()


@transaction.atomic
def start_replay(
    broker: Broker, spec: Spec, by_whom: str, target_broker: Broker | None = None, attachment: Attachment | None = None
) -> Job:
    """Queue a replay job. Raises BusyError if it conflicts with an unfinished job."""
    spec = msgspec.structs.replace(spec, token=secrets.token_hex(6))
    title = f"{spec.queue} → {describe_target(spec, target_broker)}"
    # A synchronous job claims archived messages one by one, and must work while a replay is paused.
    source = "" if spec.is_synchronous else build_queue_lock_key(broker.pk, spec.vhost, spec.queue)
    if source:
        # The lock keeps two conflicting requests from both passing the check.
        Broker.objects.select_for_update(no_key=True).filter(pk=broker.pk).first()
        for other in _get_overlapping_jobs(broker.pk, spec, attachment).select_for_update(no_key=True):
            if not _is_replaced(other, spec, by_whom):
                raise jobs.BusyError(other)
            jobs.cancel_job(other.pk, "A new job for the same messages replaced this paused one.")
    job = jobs.create_job(
        REPLAY,
        title=title,
        source=source,
        share_key=_build_share_key(spec, attachment),
        broker=broker,
        params=serialize_replay_spec(spec),
        by_whom=by_whom,
    )
    if attachment is not None:
        save_attachment(job, attachment)
    if spec.select.groups or spec.select.source_queue:
        save_job_grouping(job, broker.pk, spec.vhost, spec.queue)
    return job


def load_target_broker(job: Job, spec: Spec) -> Broker | None:
    """Return None if the broker was removed from Warren."""
    if spec.target_broker_id is None:
        return job.broker
    return Broker.objects.filter(pk=spec.target_broker_id).first()


def describe_target(spec: Spec, target_broker: Broker | None) -> str:
    """Say where a job's messages go. The broker is named only if it isn't the job's own."""
    if spec.target_broker_id is None or target_broker is None:
        return spec.describe_destination()
    return f"{spec.describe_destination()} on {target_broker.name}"
