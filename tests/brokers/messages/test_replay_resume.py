"""Tests that a replay resumed after a confirmation, pause or crash sends each selected message once."""

import threading
from unittest.mock import Mock

import pika
import pytest
from django.db import connections

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.replay.queue_pass import QueueReplayAttempt
from brokers.messages.ledger import doubt_decisions, ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.redeliveries import load_redelivery_tracker
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.models import ArchivedMessage, LedgerBatch, Place
from brokers.messages.reading.peek import queue_read
from brokers.messages.reading.peek.filtering import PeekFilter, peek_and_group_messages
from brokers.messages.reading.queue_lock import QueueLock
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.messages.store.notes import Doubt
from tests.brokers.messages.test_replay import SENT, counts
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, vhost):
    made = Shop(broker, vhost, request.param)
    yield made
    made.close()


@pytest.mark.slow
def test_resumed_replay_sends_the_remaining_messages(broker, vhost, shop):
    shop.dead_letter([b"%d" % number for number in range(8)])
    job = run_job_inline(
        enqueue_replay(
            register_test_broker(broker), vhost, canary=5, select=MessageSelection(routing_key="order.created")
        )
    )
    assert (job.state, job.counts["sent"]) == ("waiting", 5)
    assert job.detail.startswith("Sent the first 5 messages")
    jobs.resume_job(job.pk)
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 8})


def test_replay_finishes_if_no_message_matches(broker, vhost, shop):
    shop.dead_letter([b"a", b"b", b"c"])
    job = enqueue_replay(register_test_broker(broker), vhost, select=MessageSelection(text="nobody"))
    timer = threading.Timer(90, jobs.cancel_job, [job.pk])
    timer.start()
    job = run_job_inline(job)
    timer.cancel()
    assert (job.state, counts(job)) == ("done", SENT | {"left": 3})


def test_only_the_selected_one_of_two_identical_messages_is_sent(broker, vhost, shop):
    source = register_test_broker(broker)
    # Published directly: the broker's death headers have a time, so two messages that it dead-letters may differ.
    for body in (b"a", b"a", b"b"):
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))
    shop.wait("dead", 3)
    found = peek_and_group_messages(source, vhost, "dead", 3, which=PeekFilter(keep=3)).messages
    assert found[0].digest == found[1].digest
    chosen = MessageSelection(digests=(found[0].digest, found[2].digest))
    job = run_job_inline(enqueue_replay(source, vhost, canary=1, select=chosen, target=Target("queue", queue="work")))
    assert job.state == "waiting"
    jobs.resume_job(job.pk)
    run_job_inline(job)
    assert shop.bodies("work") == [b"a", b"b"]
    assert shop.bodies("dead") == [b"a"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_archived_message_is_deleted_once_marked_as_delivered(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a"])
    archived = archiving.archive_messages(source, vhost, "dead", 1, "somebody")
    job = replay(source, vhost, from_archive=True, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.update_message_outcomes(
        job.pk, {(line.batch, line.place): MessageOutcome.DOUBT for line in ledger.iter_logged_messages(job.pk)}
    )
    assert (
        run_job_inline(doubt_decisions.start_job_for_unconfirmed_messages(job, None, "somebody", again=False)).counts[
            "deleted"
        ]
        == 1
    )
    assert ArchivedMessage.objects.get(pk=archived.ids[0]).place == Place.DISCARDED


def test_canceled_replay_lists_possibly_sent_messages(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"b"])
    job = replay(source, vhost, first=2)
    # Simulate a worker that died before the confirms, with no other worker taking over.
    for batch in LedgerBatch.objects.filter(job=job):
        batch.settled_ms, batch.outcomes = None, bytes(len(batch.outcomes))
        batch.save()
    Job.objects.filter(pk=job.pk).update(state="paused", ended_ms=None)
    jobs.cancel_job(job.pk)
    job.refresh_from_db()
    assert (job.state, job.counts["in_doubt"]) == ("cancelled", 2)
    assert len(list(ledger.iter_logged_messages(job.pk, {MessageOutcome.DOUBT}))) == 2


@pytest.mark.slow
def test_messages_that_another_replay_may_have_sent_are_skipped(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"b"])
    before = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    first = next(ledger.iter_logged_messages(before.pk))
    ledger.update_message_outcomes(before.pk, {(first.batch, first.place): MessageOutcome.DOUBT})
    before.counts["in_doubt"] = 1
    before.params |= {"target": {"kind": "origin"}}
    before.save()
    job = replay(source, vhost)
    assert (job.counts["sent"], job.counts["held"]) == (1, 1)
    (held,) = ledger.iter_logged_messages(job.pk, {MessageOutcome.HELD})
    assert held.entry.note == f"Replay {before.pk} may have sent this message. Resolve it on that replay's page first."
    run_job_inline(doubt_decisions.start_job_for_unconfirmed_messages(before, None, "somebody", again=True))
    (_, properties, _) = next(one for one in shop.take("work") if one[2] == b"a")
    assert properties.headers["x-warren-replay-key"] == first.entry.key.decode()


@pytest.mark.slow
def test_canceled_resend_can_be_completed_later(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"%d" % number for number in range(6)])
    job = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.update_message_outcomes(
        job.pk, {(line.batch, line.place): MessageOutcome.DOUBT for line in ledger.iter_logged_messages(job.pk)}
    )
    job.params |= {"target": {"kind": "origin"}, "rate": 0.5}
    job.save()
    made = doubt_decisions.start_job_for_unconfirmed_messages(job, None, "somebody", again=True)
    canceller = threading.Thread(target=_cancel_once_some_are_sent, args=(made.pk,))
    canceller.start()
    made = run_job_inline(made)
    canceller.join()
    sent = made.counts["sent"]
    assert made.state == "cancelled"
    assert 0 < sent < 6
    job.refresh_from_db()
    assert (job.counts["in_doubt"], ledger.count_outcomes(job.pk)[MessageOutcome.SENT_AGAIN]) == (6 - sent, sent)
    # One of the others is gone by now.
    shop.channel.basic_get("dead", auto_ack=True)
    job.params["rate"] = None
    assert (
        run_job_inline(doubt_decisions.start_job_for_unconfirmed_messages(job, None, "somebody", again=True)).state
        == "done"
    )
    assert ledger.count_outcomes(job.pk) == {MessageOutcome.SENT_AGAIN: 5, MessageOutcome.MISSING: 1}
    assert shop.bodies("work") == [b"%d" % number for number in range(6) if number != sent]


def _cancel_once_some_are_sent(job_id):
    wait_until(lambda: ledger.count_outcomes(job_id)[MessageOutcome.SENT], 60, "a message is sent")
    jobs.cancel_job(job_id)
    connections.close_all()


def test_messages_found_in_the_target_queue_count_as_sent(broker, vhost):
    shop, source = Shop(broker, vhost), register_test_broker(broker)
    bodies = [b"%d" % number for number in range(250)]
    shop.dead_letter(bodies)
    job = enqueue_replay(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(BatchPublisher, "process_confirms", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            run_job_inline(job)
    assert ledger.count_outcomes(job.pk)[MessageOutcome.INTENT] > 0
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    shop.wait("dead", 250)
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 250})
    assert ledger.count_outcomes(job.pk) == {MessageOutcome.SENT: 250}
    assert shop.bodies("work") == bodies
    shop.close()


def test_message_found_at_the_target_is_remembered_as_sent(broker, vhost):
    shop, source = Shop(broker, vhost), register_test_broker(broker)
    shop.dead_letter([b"a", b"b", b"c"])
    job = enqueue_replay(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(BatchPublisher, "process_confirms", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            run_job_inline(job)
        shop.wait("dead", 3)
        # A later pass left the messages in doubt, and all its acknowledgments reached the queue.
        job.refresh_from_db()
        Job.objects.filter(pk=job.pk).update(claimed_until_ms=0, progress=job.progress | {"heard": 1})
        patched.setattr(QueueReplayAttempt, "run", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            run_job_inline(job)
    # They count as sent, and the acknowledgement gets lost.
    found = list(ledger.iter_logged_messages(job.pk, {MessageOutcome.FOUND}))
    assert found
    ledger.update_message_outcomes(job.pk, {(line.batch, line.place): MessageOutcome.SENT for line in found})
    assert {line.entry.digest for line in found} <= set(load_redelivery_tracker(source, vhost, "dead", job.pk).left)
    shop.close()


def test_replay_reports_unconfirmed_messages_that_cannot_be_resent(broker, vhost):
    shop = Shop(broker, vhost)
    shop.dead_letter([b"a", b"b", b"c"])
    job = enqueue_replay(register_test_broker(broker), vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(BatchPublisher, "process_confirms", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            run_job_inline(job)
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    shop.wait("dead", 3)
    # As if they had expired while the broker was down, and had never arrived.
    shop.channel.queue_purge("dead")
    shop.channel.queue_delete("work")
    job = run_job_inline(job)
    assert job.counts["in_doubt_gone"] == job.counts["in_doubt"] == 3 - job.counts.get("missing", 0)
    assert "can't be sent again" in job.detail
    shop.close()


@pytest.mark.slow
def test_archived_messages_are_flagged_if_they_may_have_been_sent(broker, vhost):
    shop, source = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 1}), register_test_broker(broker)
    bodies = [b"%d" % number for number in range(50)]
    shop.dead_letter(bodies)
    # One more requeue would now destroy the messages.
    for _ in bodies:
        last = shop._get("dead")[0].delivery_tag
    shop.channel.basic_nack(last, multiple=True)
    shop.wait("dead", 50)
    job = enqueue_replay(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(BatchPublisher, "process_confirms", _die_before_the_confirms)
        patched.setattr(QueueLock, "release", lambda _: None)
        with pytest.raises(KeyboardInterrupt):
            run_job_inline(job)
    under_way = ledger.count_outcomes(job.pk)[MessageOutcome.INTENT]
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    job = run_job_inline(job)
    assert job.state == "done"
    arrived = shop.bodies("work")
    assert len(arrived) == len(set(arrived))
    archived_messages = list(ArchivedMessage.objects.filter(place=Place.HERE))
    doubles = [one for one in archived_messages if read_body(one) in arrived]
    # Duplicates remain only if Warren can't peek at the target.
    assert len(doubles) == (0 if broker.release < (4, 0) else under_way)
    assert {one.doubt for one in doubles} <= {Doubt.SENT}
    copies = [read_body(one) for one in ArchivedMessage.objects.filter(place=Place.COPY)]
    assert sorted(copies) == sorted(bodies[: under_way - len(doubles)])
    assert job.counts.get("safety_copies", 0) == len(copies)
    assert {*arrived, *(read_body(one) for one in archived_messages), *shop.bodies("dead")} == set(bodies)
    shop.close()


def _die_before_the_confirms(flight):
    """Crash the worker after the broker has confirmed every publish, but before the confirms are recorded."""
    flight.channel.process()
    if flight.channel.confirms and flight.channel.confirms[-1].tag == len(flight):
        raise KeyboardInterrupt


def test_replaying_the_first_few_matches_reads_the_queue_once(broker, vhost, shop, monkeypatch):
    monkeypatch.setattr(queue_read, "WINDOW", 5)
    shop.dead_letter([b"%d" % number for number in range(30)])
    job = replay(register_test_broker(broker), vhost, first=2, select=MessageSelection(routing_key="order.created"))
    assert (job.state, job.counts["sent"], job.progress["passes"]) == ("done", 2, 1)
