"""Erases the copies of the messages that a job removed. This requires the purge permission."""

from collections.abc import Iterator
from contextlib import contextmanager

from brokers.jobs.models import Job
from brokers.messages.errors import MessagesError
from brokers.messages.jobs.erase.job_copies import count_copies, erase_copies, list_jobs_to_erase
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.models import Reason
from brokers.messages.store.segments import get_segments
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.queue_audit import act_on_queue

_SCOPE = "Warren erases the removed messages from its peeks too. Queues, the archive and backups are not affected."
_LISTED_JOBS = 5


def preview_erasure(actor: Actor, job: Job) -> Preview:
    """Raises RefusedError and ActionRefusedError."""
    spec = parse_replay_spec(job.params)
    broker = job.broker
    if broker is None:
        raise ActionRefusedError("The copies were deleted when the broker was removed from Warren.")
    require_permission(actor.rights, Permission.PURGE, broker, spec.vhost, spec.queue)
    with convert_errors():
        job_ids = list_jobs_to_erase(job)
    counts = count_copies(job_ids)
    rows = (
        ("Kept for undo", counts.undo_copies, "Including those of follow-up jobs." if len(job_ids) > 1 else ""),
        ("No proof of delivery", counts.safety_copies, "Warren can't confirm that these messages were processed."),
        ("Edited messages", counts.edits, "Kept so that you can send them again."),
    )
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (broker,),
        {"erase": job.pk},
        f"Erase the copies of job {job.pk}",
        tuple(Loss(broker.name, spec.vhost, name, count, 0, detail, "copies") for name, count, detail in rows if count),
        typed=spec.queue if counts.total else "",
        notes=(_SCOPE, *_describe_other_jobs(job, job_ids)),
        undo="You cannot undo this.",
        always=True,
        vhost=spec.vhost,
        queue=spec.queue,
    )


def erase_job_copies(actor: Actor, job: Job, consent: Consent) -> int:
    """Return the number of erased copies. Raises RefusedError, ActionRefusedError and ConfirmationRequiredError."""
    spec = parse_replay_spec(job.params)
    # A restore renumbers jobs, and finds this one by its time.
    intent = {"job": job.pk, "job_created_ms": job.created_ms}
    with act_on_queue(actor, "letters.erase", Permission.PURGE, job.broker, spec.vhost, spec.queue, intent) as done:
        preview = preview_erasure(actor, job)
        done.add_details(**require_confirmation(actor, preview, consent).to_audit_log_details())
        with convert_errors():
            erase_copies(job)
        done.detail = describe_erasure(preview.known_message_count)
    return preview.known_message_count


def describe_erasure(count: int) -> str:
    return f"Erased {count:,} {'copy' if count == 1 else 'copies'}, and cleared the removed messages from stored peeks."


def _describe_other_jobs(job: Job, job_ids: list[int]) -> Iterator[str]:
    spec = parse_replay_spec(job.params)
    stored = get_segments(Reason.UNDO).filter(key__broker=job.broker_id, key__vhost=spec.vhost, key__queue=spec.queue)
    others = stored.exclude(job_id__in=job_ids).order_by("-job_id")
    if ids := list(others.values_list("job_id", flat=True).distinct()[:_LISTED_JOBS]):
        yield (
            "A message that failed more than once has a copy in each job that removed it. Recent other jobs with "
            f"copies from this queue: {', '.join(map(str, ids))}. To erase one message everywhere, search for it."
        )


@contextmanager
def convert_errors() -> Iterator[None]:
    try:
        yield
    except MessagesError as error:
        raise ActionRefusedError(f"{error.detail} {error.remedy}".strip()) from error
