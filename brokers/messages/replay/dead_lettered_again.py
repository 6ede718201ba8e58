"""Letters that died again after a replay: they bear its token, so they are found in the queue that it emptied."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping

from django.db import transaction

from brokers.jobs.models import Job, JobState
from brokers.messages.look_plan import Guard
from brokers.messages.reader import Reader
from brokers.messages.replay.outgoing import SENT_BY
from brokers.messages.replay.queue_source import QueueSource
from brokers.messages.replay.replay_job import source_of
from brokers.messages.replay.spec import REPLAY
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import raw_headers
from brokers.rabbitmq.errors import ForbiddenError

# What a consumer rejects at once is back by then.
_WAIT_S = 1.5
# They stand at the tail, so a queue with more letters is not looked at. Where some of a quorum queue's letters were
# returned, later looks have to read as many.
_MOST, _MOST_OF_QUORUM = 50_000, 2000
_READ_WITHIN_S = 10.0


def count(connection: Connection, source: QueueSource, token: str, kept: int, sent_at: float) -> int | None:
    """Return how many letters of a replay are in its source again, a moment after the last was sent (monotonic time).

    `kept` letters that never left stand before them. None where they are too many to look at all of them, where reading
    them would use up one of their returns or destroy them, and where the broker doesn't tell how many there are.
    """
    harmless = source.plan.guard in {Guard.NONE, Guard.RAISED_LIMIT} and not source.plan.changes.delivery_count
    if source.info.facts.queue_type == "quorum" and not harmless:
        return None
    queue, end = source.queue.encode(), sent_at + _WAIT_S
    channel = connection.channel()
    while time.monotonic() < end:
        time.sleep(0.1)
        connection.pump()
    try:
        ready = channel.count(queue)[0]
    except ForbiddenError:
        return None
    if ready <= kept:
        return 0
    if ready > (_MOST_OF_QUORUM if source.info.facts.queue_type == "quorum" else _MOST):
        return None
    reader = Reader(connection, queue, ready, source.window, parks=source.info.facts.strands_on_cancel)
    died_again, end, in_time = 0, time.monotonic() + _READ_WITHIN_S, True
    while not reader.exhausted:
        if in_time and time.monotonic() > end:
            in_time = False
            reader.stop()
        came = reader.read()
        if came is None:
            connection.pump(0.02)
            continue
        consumer, letters = came
        died_again += sum(token_of(letter.properties) == token for letter in letters)
        reader.hold(consumer, [letter.tag for letter in letters])
    reader.give_back(by_closing=source.by_closing)
    return died_again if died_again or in_time else None


def question(counts: Mapping[str, int]) -> str:
    """Say what became of the letters that a replay sent to try it, as far as that is known, and ask for a yes."""
    sent, died = counts["sent"], counts.get("came_back")
    opening = "Sent a test batch of 1 message" if sent == 1 else f"Sent a test batch of {sent} messages"
    if died is None:
        return f"{opening}. Confirm to replay the rest."
    if sent == 1:
        back = "The message failed again" if died else "The message has not failed again so far"
    else:
        back = f"So far, {died} of them failed again" if died else "So far, none of them has failed again"
    return f"{opening}. {back}. Confirm to replay the rest."


def result(counts: Mapping[str, int]) -> str:
    """Say what became of the letters of a replay that is over."""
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


def token_of(properties: bytes) -> str:
    """Return the token of the replay that sent a letter last; empty where none did."""
    if SENT_BY not in properties:
        return ""
    try:
        raw = raw_headers(properties, frozenset({SENT_BY})).get(SENT_BY)
    except CodecError:
        return ""
    # A type letter and a length stand before the text.
    return "" if raw is None else raw[5:].decode(errors="replace")


def note(tokens: Counter[str], broker_id: int, vhost: str, queue: str) -> None:
    """Tell the replays of a queue of letters that were seen in it again, by token: whoever looks at it sees them."""
    source = source_of(broker_id, vhost, queue)
    for token, number in tokens.items():
        if not token:
            continue
        with transaction.atomic():
            jobs = Job.objects.select_for_update().filter(kind=REPLAY, source=source, params__token=token)
            # One that runs counts them itself.
            job = jobs.exclude(state=JobState.RUNNING).first()
            if job is None or job.counts.get("came_back", 0) >= number:
                continue
            job.counts["came_back"] = number
            if job.state == JobState.WAITING:
                job.sentence = question(job.counts)
            job.save(update_fields=["counts", "sentence"])
