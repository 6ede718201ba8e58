"""Replaying letters of the inbox: with a canary, with a limit of failures, and while the broker is away."""

from __future__ import annotations

import pytest

from brokers.jobs import services as jobs
from brokers.messages import inbox
from brokers.messages.models import InboxLetter
from brokers.messages.replay.inbox_source import doubt_of
from brokers.messages.replay.spec import ChosenLetters, Target
from brokers.rabbitmq.amqp.errors import lost
from brokers.rabbitmq.errors import BrokerError
from tests.letters.test_replay import SENT, counts
from tests.support.letters import Shop, go_on, start, watched

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def taken(broker, vhost):
    """Six letters in the inbox, and the broker that they are of."""
    shop = Shop(broker, vhost)
    source = watched(broker)
    shop.die([b"%d" % number for number in range(6)])
    assert len(inbox.take(source, vhost, "dead", 6, "ada").ids) == 6
    yield source, shop
    shop.close()


def test_the_canary_goes_first(taken, vhost):
    source, shop = taken
    job = go_on(start(source, vhost, inbox=True, canary=2))
    assert (job.state, job.counts["sent"], shop.count("work")) == ("waiting", 2, 2)
    jobs.resume(job.pk)
    job = go_on(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 6})
    assert shop.bodies("work") == [b"%d" % number for number in range(6)]


def test_letters_that_are_taken_while_it_waits_stay(taken, vhost):
    source, shop = taken
    job = go_on(start(source, vhost, inbox=True, canary=2, select=ChosenLetters(routing_key="order.created")))
    assert len(shop.bodies("work")) == 2
    shop.die([b"later"])
    inbox.take(source, vhost, "dead", 1, "ada")
    jobs.resume(job.pk)
    assert go_on(job).counts["sent"] == 6
    assert [bytes(one.body) for one in inbox.letters_of(source, vhost, "dead")] == [b"later"]


def test_nobody_is_asked_where_no_letter_is_left(taken, vhost):
    assert go_on(start(taken[0], vhost, inbox=True, canary=6)).state == "done"


def test_it_stops_after_so_many_failures(taken, vhost):
    nowhere = Target("exchange", exchange="orders", key="nobody")
    job = go_on(start(taken[0], vhost, inbox=True, stop_after=2, target=nowhere))
    assert (job.state, job.counts["unroutable"], job.counts["left"]) == ("failed", 2, 6)
    assert "still in the archive" in job.sentence


def test_it_takes_what_the_search_finds(taken, vhost):
    source, _ = taken
    assert inbox.search(inbox.letters_of(source, vhost, "dead"), "order.created").count() == 6
    job = go_on(start(source, vhost, inbox=True, select=ChosenLetters(text="order.created")))
    assert job.counts["sent"] == 6


def test_letters_that_were_never_sent_are_in_no_doubt(taken, vhost, monkeypatch):
    source, shop = taken
    InboxLetter.objects.update(note="Kept for the auditor.")
    monkeypatch.setattr(inbox, "publish", lambda *_, **__: _away())
    with pytest.raises(BrokerError):
        inbox.put_back(source, vhost, "dead", InboxLetter.objects.all())
    told = set(inbox.letters_of(source, vhost, "dead").values_list("place", "note"))
    assert told == {("here", "Kept for the auditor.")}
    assert shop.count("dead") == 0


def _away():
    raise lost("shop:5672")
    yield


def test_chosen_letters_of_a_queue_are_archived(broker, vhost):
    shop, source = Shop(broker, vhost), watched(broker)
    shop.die([b"keep %d" % number if number % 2 else b"other" for number in range(6)])
    job = go_on(start(source, vhost, target=Target("inbox"), select=ChosenLetters(text="keep")))
    assert (job.state, job.sentence, job.counts["left"]) == ("done", "3 archived.", 3)
    assert [bytes(one.body) for one in inbox.letters_of(source, vhost, "dead")] == [b"keep 1", b"keep 3", b"keep 5"]
    assert shop.bodies("dead") == [b"other"] * 3
    shop.close()


def test_duplicate_notes_stored_by_earlier_releases_still_count():
    note = "Perhaps a double: a replay was cut off after it had sent this letter, or one like it."
    assert doubt_of(note) == note
