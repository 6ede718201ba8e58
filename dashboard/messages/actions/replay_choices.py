"""Remembers what a user answered about a replay's target."""

from collections.abc import Mapping

from brokers.messages.ledger.state import load_state
from brokers.messages.sending.routing.choices import RETRIES, build_listener_subject, load_choice, save_choice
from brokers.messages.sending.undo.answers import release_answered_copies
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.replay_request import JobRequest
from dashboard.messages.queries.replays.job_permissions import describe_missing_job_permission
from dashboard.messages.queries.replays.visible_replays import Replay
from dashboard.messages.queries.selected import ScanSelection


def load_listener_queue(found: ScanSelection) -> str:
    """Return the queue that was last chosen for the selection's only listener, or ""."""
    scan = found.scan
    listener = found.find_only_listener()
    return listener and load_choice(scan.broker_id, scan.vhost, scan.queue, build_listener_subject(listener))


def save_listener_queue(found: ScanSelection, listener: str, request: JobRequest) -> None:
    """Parking messages, or sending them elsewhere for a test, says nothing about the listener's queue."""
    scan = found.scan
    target = request.spec.target
    if not listener or target is None or target.kind not in {"own_queue", "queue"} or not request.stays_in_vhost:
        return
    if not is_named_like_dead_letter_queue(target.queue):
        save_choice(scan.broker_id, scan.vhost, scan.queue, build_listener_subject(listener), target.queue)


def save_retry_answers(actor: Actor, broker: Broker, vhost: str, answers: Mapping[str, str]) -> None:
    for queue, answer in answers.items():
        if answer == load_choice(broker.pk, vhost, queue, RETRIES):
            continue
        intent = {"retries_by_publishing": answer}
        with act_on_queue(actor, "letters.answer_retries", Permission.REPLAY, broker, vhost, queue, intent):
            save_choice(broker.pk, vhost, queue, RETRIES, answer)
    if answers:
        release_answered_copies()


def answer_that_consumer_doesnt_retry(actor: Actor, replay: Replay, queue: str) -> None:
    """Answer for one of a job's target queues. Raises RefusedError and ActionRefusedError."""
    if refusal := describe_missing_job_permission(actor.rights, replay.job):
        raise RefusedError(refusal)
    state = load_state(replay.job.progress)
    if replay.target is None or queue not in {*state.refused_queues, *state.unanswered_queues}:
        raise ActionRefusedError(f"Job {replay.job.pk} has no question about this queue.")
    save_retry_answers(actor, replay.target, replay.spec.target_vhost, {queue: "no"})
