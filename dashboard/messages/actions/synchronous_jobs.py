"""Runs a job on archived messages within a request, for the callers that expect the result in the response."""

import msgspec
from django.db import DatabaseError

from brokers.core import clock
from brokers.core.disk_full import is_disk_full
from brokers.jobs.models import ACTIVE, Job, JobState
from brokers.jobs.worker import run_job_now
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.dead_lettered_again import describe_replay_result
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import DeleteSpec, PutBackSpec
from brokers.messages.ledger.state import load_state
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.messages.queries.replays.visible_replays import load_replays


def run_job_for_request(
    actor: Actor, broker: Broker, spec: DeleteSpec | PutBackSpec, archive_ids: tuple[int, ...], done: AuditedAction
) -> Job:
    """Return the finished job. This needs no worker. Raises ActionRefusedError if the job stops early."""
    spec = msgspec.structs.replace(spec, is_synchronous=True)
    job = start_replay(broker, spec, actor.who, attachment=Attachment(archive_ids=archive_ids))
    try:
        _run_or_wait(job)
    except DatabaseError as error:
        if not is_disk_full(error):
            raise
        raise ActionRefusedError(f"Warren's disk is full. Job {job.pk} continues once you free up space.") from error
    done.add_details(**load_state(job.progress).declared_objects)
    if job.state != JobState.DONE:
        [replay] = load_replays(actor.rights, [job.pk])
        raise ActionRefusedError(f"{replay.status_message} Job {job.pk}: {describe_replay_result(job.counts)}".strip())
    return job


def _run_or_wait(job: Job) -> None:
    while True:
        run_job_now(job.pk)
        job.refresh_from_db()
        if job.state not in ACTIVE:
            return
        clock.sleep(0.2)  # a worker claimed the job first
