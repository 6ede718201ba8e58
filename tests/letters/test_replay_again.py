"""Replays that go on after a yes, a pause or a crash: each chosen letter is sent once, and no other."""

import threading
import time
from unittest.mock import Mock

import pika
import pytest
from django.db import connections

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages import inbox, look
from brokers.messages.models import InboxLetter, LedgerPage, Place
from brokers.messages.queue_lock import QueueLock
from brokers.messages.replay import doubt_decisions, ledger, safety_queue_letters
from brokers.messages.replay.departures import departures
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.page_publisher import Flight
from brokers.messages.replay.queue_pass import QueuePass
from brokers.messages.replay.spec import ChosenLetters, Target
from brokers.messages.scan import WantedLetters, scan
from tests.letters.test_replay import SENT, counts
from tests.support.letters import Shop, go_on, replay, start, watched

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, vhost):
    made = Shop(broker, vhost, request.param)
    yield made
    made.close()


def test_all_chosen_letters_follow_the_canary(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(8)])
    job = go_on(start(watched(broker), vhost, canary=5, select=ChosenLetters(routing_key="order.created")))
    assert (job.state, job.counts["sent"]) == ("waiting", 5)
    assert job.sentence.startswith("Sent a test batch of 5 messages")
    jobs.resume(job.pk)
    job = go_on(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 8})


def test_it_ends_where_no_letter_is_chosen(broker, vhost, shop):
    shop.die([b"a", b"b", b"c"])
    job = start(watched(broker), vhost, select=ChosenLetters(text="nobody"))
    timer = threading.Timer(90, jobs.cancel, [job.pk])
    timer.start()
    job = go_on(job)
    timer.cancel()
    assert (job.state, counts(job)) == ("done", SENT | {"left": 3})


def test_a_twin_of_a_chosen_letter_stays(broker, vhost, shop):
    source = watched(broker)
    # Published directly: the broker's death headers have a time, so two messages that it dead-letters may differ.
    for body in (b"a", b"a", b"b"):
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))
    shop.wait("dead", 3)
    found = scan(source, vhost, "dead", 3, which=WantedLetters(keep=3), raise_limit=True).letters
    assert found[0].digest == found[1].digest
    chosen = ChosenLetters(digests=(found[0].digest, found[2].digest))
    job = go_on(start(source, vhost, canary=1, select=chosen, target=Target("queue", queue="work")))
    assert job.state == "waiting"
    jobs.resume(job.pk)
    go_on(job)
    assert shop.bodies("work") == [b"a", b"b"]
    assert shop.bodies("dead") == [b"a"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_letters_of_the_inbox_that_arrived_are_deleted_there(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a"])
    taken = inbox.take(source, vhost, "dead", 1, "somebody")
    job = replay(source, vhost, inbox=True, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.mark(job.pk, {(line.page, line.place): LetterOutcome.DOUBT for line in ledger.lines(job.pk)})
    assert go_on(doubt_decisions.decide(job, None, "somebody", again=False)).counts["deleted"] == 1
    assert InboxLetter.objects.get(pk=taken.ids[0]).place == Place.DISCARDED


def test_a_replay_that_is_cancelled_after_a_crash_lists_its_doubts(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a", b"b"])
    job = replay(source, vhost, first=2)
    # As if the worker had died before the confirms, and nobody had taken the job up since.
    for page in LedgerPage.objects.filter(job=job):
        page.settled_ms, page.outcomes = None, bytes(len(page.outcomes))
        page.save()
    Job.objects.filter(pk=job.pk).update(state="paused", ended_ms=None)
    jobs.cancel(job.pk)
    job.refresh_from_db()
    assert (job.state, job.counts["in_doubt"]) == ("cancelled", 2)
    assert len(list(ledger.lines(job.pk, {LetterOutcome.DOUBT}))) == 2


def test_letters_that_another_replay_has_in_doubt_wait_for_a_person(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a", b"b"])
    before = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    first = next(ledger.lines(before.pk))
    ledger.mark(before.pk, {(first.page, first.place): LetterOutcome.DOUBT})
    before.counts["in_doubt"] = 1
    before.params |= {"target": {"kind": "origin"}}
    before.save()
    job = replay(source, vhost)
    assert (job.counts["sent"], job.counts["held"]) == (1, 1)
    (held,) = ledger.lines(job.pk, {LetterOutcome.HELD})
    assert held.entry.note == f"Replay {before.pk} may have sent this message. Resolve it on that replay's page first."
    go_on(doubt_decisions.decide(before, None, "somebody", again=True))
    (_, properties, _) = next(one for one in shop.take("work") if one[2] == b"a")
    assert properties.headers["x-warren-replay-key"] == first.entry.key.decode()


def test_what_a_cancelled_job_did_not_settle_is_still_in_doubt(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"%d" % number for number in range(6)])
    job = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.mark(job.pk, {(line.page, line.place): LetterOutcome.DOUBT for line in ledger.lines(job.pk)})
    job.params |= {"target": {"kind": "origin"}, "rate": 0.5}
    job.save()
    made = doubt_decisions.decide(job, None, "somebody", again=True)
    canceller = threading.Thread(target=_cancel_once_some_are_sent, args=(made.pk,))
    canceller.start()
    made = go_on(made)
    canceller.join()
    sent = made.counts["sent"]
    assert made.state == "cancelled"
    assert 0 < sent < 6
    job.refresh_from_db()
    assert (job.counts["in_doubt"], ledger.counts(job.pk)[LetterOutcome.SENT_AGAIN]) == (6 - sent, sent)
    # One of the others is gone by now.
    shop.channel.basic_get("dead", auto_ack=True)
    job.params["rate"] = None
    assert go_on(doubt_decisions.decide(job, None, "somebody", again=True)).state == "done"
    assert ledger.counts(job.pk) == {LetterOutcome.SENT_AGAIN: 5, LetterOutcome.MISSING: 1}
    assert shop.bodies("work") == [b"%d" % number for number in range(6) if number != sent]


def _cancel_once_some_are_sent(job_id):
    end = time.monotonic() + 60
    while not ledger.counts(job_id)[LetterOutcome.SENT] and time.monotonic() < end:
        time.sleep(0.05)
    jobs.cancel(job_id)
    connections.close_all()


def test_letters_that_are_found_at_their_target_after_a_crash_are_in_no_doubt(broker, vhost):
    shop, source = Shop(broker, vhost), watched(broker)
    bodies = [b"%d" % number for number in range(250)]
    shop.die(bodies)
    job = start(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Flight, "hear", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            go_on(job)
    assert ledger.counts(job.pk)[LetterOutcome.INTENT] > 0
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    shop.wait("dead", 250)
    job = go_on(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 250})
    assert ledger.counts(job.pk) == {LetterOutcome.SENT: 250}
    assert shop.bodies("work") == bodies
    shop.close()


def test_a_letter_that_was_found_at_its_target_is_known_when_its_queue_gives_it_back(broker, vhost):
    shop, source = Shop(broker, vhost), watched(broker)
    shop.die([b"a", b"b", b"c"])
    job = start(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Flight, "hear", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            go_on(job)
        shop.wait("dead", 3)
        # A later pass left them in doubt, and the queue heard all that it had to say.
        job.refresh_from_db()
        Job.objects.filter(pk=job.pk).update(claimed_until_ms=0, progress=job.progress | {"heard": 1})
        patched.setattr(QueuePass, "run", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            go_on(job)
    # They count as sent, and the acknowledgement gets lost.
    found = list(ledger.lines(job.pk, {LetterOutcome.FOUND}))
    assert found
    ledger.mark(job.pk, {(line.page, line.place): LetterOutcome.SENT for line in found})
    assert {line.entry.digest for line in found} <= set(departures(source, vhost, "dead", job.pk).left)
    shop.close()


def test_it_says_when_letters_in_doubt_have_left_their_queue(broker, vhost):
    shop = Shop(broker, vhost)
    shop.die([b"a", b"b", b"c"])
    job = start(watched(broker), vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Flight, "hear", _die_before_the_confirms)
        with pytest.raises(KeyboardInterrupt):
            go_on(job)
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    shop.wait("dead", 3)
    # As if they had expired while the broker was down, and had never arrived.
    shop.channel.queue_purge("dead")
    shop.channel.queue_delete("work")
    job = go_on(job)
    assert job.counts["in_doubt_gone"] == job.counts["in_doubt"] == 3 - job.counts.get("missing", 0)
    assert "can't be sent again" in job.sentence
    shop.close()


def test_letters_that_a_crash_drove_out_of_their_queue_are_known_in_the_inbox(broker, vhost):
    shop, source = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 1}), watched(broker)
    bodies = [b"%d" % number for number in range(50)]
    shop.die(bodies)
    # Now one more return would destroy them.
    for _ in bodies:
        last = shop._get("dead")[0].delivery_tag
    shop.channel.basic_nack(last, multiple=True)
    shop.wait("dead", 50)
    job = start(source, vhost)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(Flight, "hear", _die_before_the_confirms)
        patched.setattr(QueueLock, "end", lambda _: None)
        with pytest.raises(KeyboardInterrupt):
            go_on(job)
    under_way = ledger.counts(job.pk)[LetterOutcome.INTENT]
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    job = go_on(job)
    assert job.state == "done"
    arrived = shop.bodies("work")
    assert len(arrived) == len(set(arrived))
    inbox_letters = list(InboxLetter.objects.filter(place=Place.HERE))
    doubles = [one for one in inbox_letters if bytes(one.body) in arrived]
    # Only where the target can't be looked at, somebody has to decide.
    assert len(doubles) == (0 if broker.release < (4, 0) else under_way)
    assert {one.note for one in doubles} <= {safety_queue_letters.MAY_BE_SENT}
    assert {*arrived, *(bytes(one.body) for one in inbox_letters), *shop.bodies("dead")} == set(bodies)
    shop.close()


def _die_before_the_confirms(flight):
    """End the worker once the broker has confirmed all that was published, and nobody has written that down."""
    if flight.channel.confirms and flight.channel.confirms[-1].tag == len(flight):
        raise KeyboardInterrupt


def test_it_ends_in_one_pass_once_the_first_chosen_messages_are_sent(broker, vhost, shop, monkeypatch):
    monkeypatch.setattr(look, "WINDOW", 5)
    shop.die([b"%d" % number for number in range(30)])
    job = replay(watched(broker), vhost, first=2, select=ChosenLetters(routing_key="order.created"))
    assert (job.state, job.counts["sent"], job.progress["passes"]) == ("done", 2, 1)
