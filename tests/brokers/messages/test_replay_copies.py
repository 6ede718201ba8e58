"""Tests that replays don't confuse byte-identical messages with each other."""

import threading

import pika
import pytest
from django.db import connections

from brokers.jobs import services as jobs
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.consuming import consumer_channel
from brokers.messages.reading.peek import queue_read
from brokers.messages.sending.loop import mover
from brokers.messages.sending.loop.mover import MessageMover
from tests.brokers.messages.test_replay import SENT, counts
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline
from tests.support.waiting import wait_until

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, vhost):
    made = Shop(broker, vhost, request.param)
    yield made
    made.close()


def put(shop, bodies):
    """Publish directly to the dead-letter queue, so that no death timestamp distinguishes the messages."""
    for body in bodies:
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))


@pytest.mark.slow
def test_resumed_replay_does_not_skip_identical_messages(broker, vhost, shop):
    put(shop, [b"%d" % (number % 5) for number in range(40)])
    job = enqueue_replay(register_test_broker(broker), vhost, target=Target("queue", queue="work"), rate=5)
    pauser = threading.Thread(target=_pause_once_some_are_sent, args=(job.pk,))
    pauser.start()
    job = run_job_inline(job)
    pauser.join()
    assert job.state == "paused"
    assert 5 <= job.counts["sent"] < 40
    put(shop, [b"new %d" % number for number in range(30)])
    job.params["rate"] = None
    job.save()
    jobs.resume_job(job.pk)
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 40, "left": 30})
    assert sorted(shop.bodies("work")) == sorted(b"%d" % (number % 5) for number in range(40))


@pytest.mark.slow
def test_identical_messages_are_not_skipped_after_the_test_batch(broker, vhost, shop):
    put(shop, [b"a"] * 30)
    job = run_job_inline(
        enqueue_replay(register_test_broker(broker), vhost, target=Target("queue", queue="work"), canary=10)
    )
    assert (job.state, job.counts["sent"]) == ("waiting", 10)
    jobs.resume_job(job.pk)
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 30})


@pytest.mark.slow
def test_slow_replay_acknowledges_promptly(broker, vhost, shop, monkeypatch):
    # Messages that are sent but unacknowledged are redelivered after a crash.
    put(shop, [b"%d" % number for number in range(80)])
    owed = []
    turn = MessageMover._commit_progress_and_publish_batch

    def watch(moving, coming):
        turn(moving, coming)
        owed.append(sum(len(consumer.due) for consumer in moving.source.reader._consumers))

    monkeypatch.setattr(mover, "BATCH_SIZE", 10)
    monkeypatch.setattr(queue_read, "WINDOW", 40)
    # A quorum consumer collects acks until a deadline, which is scaled down like the batch sizes.
    monkeypatch.setattr(consumer_channel, "_ACK_WITHIN_S", 0.02)
    monkeypatch.setattr(MessageMover, "_commit_progress_and_publish_batch", watch)
    job = run_job_inline(
        enqueue_replay(register_test_broker(broker), vhost, target=Target("queue", queue="work"), rate=40)
    )
    assert counts(job) == SENT | {"sent": 80}
    # Some may wait until the last messages have been read.
    assert sum(owed) < 100


def _pause_once_some_are_sent(job_id):
    wait_until(lambda: ledger.count_outcomes(job_id)[MessageOutcome.SENT] >= 5, 60, "five messages are sent")
    jobs.pause_job(job_id)
    connections.close_all()
