"""Lets undo copies expire once a user has answered that their consumers don't retry by publishing."""

from collections.abc import Iterable

from brokers.jobs.models import Job
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.messages.sending.routing.choices import RETRIES, load_choice
from brokers.messages.store.undo_copies import list_jobs_with_unanswered_copies, release_unanswered_copies


def list_open_questions(job: Job) -> list[str]:
    """Return the target queues whose answer would release a job's held messages or its undo copies."""
    state = load_state(job.progress)
    return _exclude_answered(job, sorted({*state.refused_queues, *state.unanswered_queues}))


def release_answered_copies() -> None:
    for job in Job.objects.filter(pk__in=list_jobs_with_unanswered_copies()):
        release_copies_if_answered(job)


def release_copies_if_answered(job: Job) -> None:
    """After a "yes", the copies stay, because the messages may have been lost."""
    queues = load_state(job.progress).unanswered_queues
    if queues and not _exclude_answered(job, queues):
        release_unanswered_copies(job.pk)


def _exclude_answered(job: Job, queues: Iterable[str]) -> list[str]:
    spec = parse_replay_spec(job.params)
    broker_id = spec.target_broker_id or job.broker_id or 0
    return [queue for queue in queues if load_choice(broker_id, spec.target_vhost, queue, RETRIES) != "no"]
