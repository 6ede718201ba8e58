"""Detects replayed messages that failed again and are back in the queue they were replayed from."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from django.db import transaction

from brokers import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.peek_planning import CrashProtection
from brokers.messages.reader import Reader
from brokers.messages.replay.outgoing import SENT_BY
from brokers.messages.replay.queue_source import QueueSource
from brokers.messages.replay.replay_job import build_queue_lock_key
from brokers.messages.replay.spec import REPLAY
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import get_raw_headers
from brokers.rabbitmq.errors import ForbiddenError

# A message that a consumer rejects immediately is back within this time.
_WAIT_S = 1.5
# The messages are at the tail, so longer queues are skipped. The quorum limit is lower because later peeks must read
# every message that was requeued.
_MOST, _MOST_OF_QUORUM = 50_000, 2000
_READ_WITHIN_S = 10.0


def count_messages_that_failed_again(
    connection: Connection, source: QueueSource, token: str, kept: int, sent_at: float
) -> int | None:
    """Count the replayed messages that quickly failed again and returned to their source queue.

    Return None if the queue is too long or unsafe to read.

    - `token` is the replay's ID, which each replayed message carries in a header.
    - `kept` is the number of messages that the replay left in the queue.
    - `sent_at` is the value of `clock.monotonic()` when the messages were sent.
    """
    harmless = (
        source.plan.guard in {CrashProtection.NONE, CrashProtection.RAISED_LIMIT}
        and not source.plan.changes.delivery_count
    )
    if source.info.facts.queue_type == "quorum" and not harmless:
        return None
    queue, end = source.queue.encode(), sent_at + _WAIT_S
    channel = connection.channel()
    while clock.monotonic() < end:
        clock.sleep(0.1)
        connection.process_events()
    try:
        ready = channel.fetch_queue_counts(queue)[0]
    except ForbiddenError:
        return None
    if ready <= kept:
        return 0
    if ready > (_MOST_OF_QUORUM if source.info.facts.queue_type == "quorum" else _MOST):
        return None
    reader = Reader(
        connection, queue, ready, source.prefetch_count, parks=source.info.facts.is_unsafe_to_cancel_consumer
    )
    died_again, end, in_time = 0, clock.monotonic() + _READ_WITHIN_S, True
    while not reader.exhausted:
        if in_time and clock.monotonic() > end:
            in_time = False
            reader.stop()
        came = reader.read()
        if came is None:
            connection.process_events(0.02)
            continue
        consumer, messages = came
        died_again += sum(read_replay_id(message.properties) == token for message in messages)
        reader.keep_unacked(consumer, [message.tag for message in messages])
    reader.requeue_held_messages(by_closing=source.must_requeue_by_closing_channel)
    return died_again if died_again or in_time else None


def describe_test_batch(counts: Mapping[str, int]) -> str:
    """Return a prompt that reports how a replay's test batch went and asks the user to confirm the rest."""
    sent, died = counts["sent"], counts.get("came_back")
    opening = "Sent a test batch of 1 message" if sent == 1 else f"Sent a test batch of {sent} messages"
    if died is None:
        return f"{opening}. Confirm to replay the rest."
    if sent == 1:
        back = "The message failed again" if died else "The message has not failed again so far"
    else:
        back = f"So far, {died} of them failed again" if died else "So far, none of them has failed again"
    return f"{opening}. {back}. Confirm to replay the rest."


def describe_replay_result(counts: Mapping[str, int]) -> str:
    """Return one sentence that lists a finished replay's message counts by outcome."""
    done = "deleted" if "deleted" in counts else "sent"
    words = {
        "unroutable": "not delivered",
        "held": "held back",
        "in_doubt": "in doubt",
        "to_inbox": "archived",
        "sent_before": "handled earlier",
    }
    others = [f"{counts[name]:,} {word}" for name, word in words.items() if counts.get(name)]
    if counts.get("to_inbox") and not counts.get(done):
        return f"{', '.join(others)}."
    return f"{', '.join([f'{counts.get(done, 0):,} {done}', *others])}."


def read_replay_id(properties: bytes) -> str:
    """Return the identifier of the last replay that sent a message, or an empty string."""
    if SENT_BY not in properties:
        return ""
    try:
        raw = get_raw_headers(properties, frozenset({SENT_BY})).get(SENT_BY)
    except CodecError:
        return ""
    # Skip the type tag and length.
    return "" if raw is None else raw[5:].decode(errors="replace")


def record_repeated_failure_counts(tokens: Counter[str], broker_id: int, vhost: str, queue: str) -> None:
    """Save how many of each replay's messages failed again.

    `tokens` maps each replay's ID to the number of its messages that are back in the queue.
    """
    source = build_queue_lock_key(broker_id, vhost, queue)
    for token, number in tokens.items():
        if not token:
            continue
        with transaction.atomic():
            jobs = Job.objects.select_for_update().filter(kind=REPLAY, source=source, params__token=token)
            # A running replay counts them itself.
            job = jobs.exclude(state=JobState.RUNNING).first()
            if job is None or job.counts.get("came_back", 0) >= number:
                continue
            job.counts["came_back"] = number
            if job.state == JobState.WAITING:
                job.sentence = describe_test_batch(job.counts)
            job.save(update_fields=["counts", "sentence"])
