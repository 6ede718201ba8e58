"""Records which of a replay's messages failed again. A message counts once, however often Warren sees it."""

from collections.abc import Iterable
from functools import cached_property

from django.db.models import Count, Q

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.content.replay_headers import REPLAY_KEY, read_publish_id, read_replay_id
from brokers.messages.identity import hash_message
from brokers.messages.ledger import ledger
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.ledger.watch_state import MAX_WATCH_MS, FailureQueue, Watch
from brokers.messages.models import RepeatFailure
from brokers.messages.sending.watch.queues import REMOVED
from brokers.messages.store.undo_copies import KEPT_MS, get_ids_of_jobs_with_copies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import FAILED_IN, SENT_BY
from brokers.rabbitmq.libraries import may_drop_headers
from brokers.rabbitmq.libraries.failures import hash_body_id, read_sent_header

_MAX_ID_BYTES = 64


class SentMessages:
    """Recognizes a replay's messages after they have failed again."""

    def __init__(self, job: Job, watch: Watch) -> None:
        self.job = job
        self.token = parse_replay_spec(job.params).token
        self._reached = watch.reached_queues

    def identify(self, message: Delivery | RawMessage) -> bytes:
        """Return an ID that is unique within the replay, or empty bytes if the replay didn't send the message."""
        if token := read_replay_id(message.properties, self._reached):
            return _read_id(message) if token == self.token else b""
        body_id = hash_body_id(message.body)
        return body_id if body_id and body_id in self._body_ids and not self._is_original(message) else b""

    def may_include(self, message: Delivery | RawMessage) -> bool:
        """Return whether a new failure has nothing that could show where it came from."""
        if SENT_BY in message.properties or not may_drop_headers(message.properties, message.body):
            return False
        if FAILED_IN in message.properties or (self.job.counts.get("possible_loss") and self._is_original(message)):
            return False
        return not (hash_body_id(message.body) and self._body_ids)

    def _is_original(self, message: Delivery | RawMessage) -> bool:
        """Return whether a message is one that the replay removed, and that a crash or *Put back* has restored."""
        return FAILED_IN in message.properties or hash_message(message) in self._digests

    @cached_property
    def _body_ids(self) -> set[bytes]:
        # A message can fail before its confirm is recorded.
        outcomes = {*ledger.ARRIVED, ledger.MessageOutcome.INTENT}
        return {line.entry.body_id for line in ledger.iter_logged_messages(self.job.pk, outcomes)} - {b""}

    @cached_property
    def _digests(self) -> set[bytes]:
        return {line.entry.digest for line in ledger.iter_logged_messages(self.job.pk)}


def _read_id(message: Delivery | RawMessage) -> bytes:
    # A replayed message can wait in a queue for years, so it may have only one of these headers.
    properties = message.properties
    return read_publish_id(properties) or read_sent_header(properties, REPLAY_KEY) or hash_message(message)


def record_failures(job_id: int, queue: str, ids: Iterable[bytes], *, is_certain: bool = True) -> None:
    rows = [
        RepeatFailure(job_id=job_id, queue=queue, message_id=one[:_MAX_ID_BYTES], is_certain=is_certain)
        for one in sorted(ids)
    ]
    RepeatFailure.objects.bulk_create(rows, batch_size=500, ignore_conflicts=True)


def record_removed_failures(job_id: int, broker_id: int, vhost: str, queue: str, since_ms: int) -> None:
    """Record the repeat failures that other jobs have replayed or deleted from a queue."""
    others = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(broker_id, vhost, queue))
    others = others.exclude(ended_ms__lt=since_ms).exclude(pk=job_id)
    # A message keeps its deduplication key through all replays.
    removed = {
        (line.entry.key, line.entry.replays - 1)
        for other_id, params in others.values_list("pk", "params")
        if not parse_replay_spec(params).from_archive
        for line in ledger.iter_logged_messages(other_id, REMOVED, Q(written_ms__gte=since_ms))
        if line.entry.replays > 1
    }
    if removed:
        sent = (line.entry for line in ledger.iter_logged_messages(job_id, {ledger.MessageOutcome.SENT}))
        record_failures(job_id, queue, [one.publish_id or one.key for one in sent if (one.key, one.replays) in removed])


def update_failure_counts(job_id: int, name: str, queue: FailureQueue) -> None:
    rows = RepeatFailure.objects.filter(job_id=job_id, queue=name)
    counts = dict(rows.values_list("is_certain").annotate(Count("pk")))
    queue.failed = max(queue.failed, counts.get(True, 0))
    newly_suspected = max(0, counts.get(False, 0) - queue.suspected_in_archive)
    queue.suspected += newly_suspected
    queue.suspected_in_archive += newly_suspected


def delete_old_failures() -> None:
    """Delete the rows of replays whose count can no longer change, and whose undo copies have expired."""
    job_ids = set(RepeatFailure.objects.values_list("job_id", flat=True).distinct())
    recent = Job.objects.filter(pk__in=job_ids).exclude(ended_ms__lt=clock.now_ms() - MAX_WATCH_MS - KEPT_MS)
    recent |= Job.objects.filter(pk__in=get_ids_of_jobs_with_copies())
    for job_id in job_ids - set(recent.values_list("pk", flat=True)):
        RepeatFailure.objects.filter(job_id=job_id).delete()
