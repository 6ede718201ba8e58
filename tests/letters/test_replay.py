"""Replays on real brokers: where letters go, what stays, and what each of them bears."""

import pika
import pytest

from brokers.messages import inbox_storage
from brokers.messages.models import InboxLetter
from brokers.messages.replay import dead_lettered_again, doubt_decisions, ledger
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.spec import ChosenLetters, Target
from brokers.messages.scan import scan
from brokers.rabbitmq.amqp.connection import connect
from tests.letters.test_amqp_client import address_of
from tests.support.letters import Rejecting, Shop, go_on, replay, start, watched

pytestmark = pytest.mark.django_db(transaction=True)

SENT = {"sent": 0, "in_doubt": 0, "unroutable": 0, "held": 0, "left": 0}


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, vhost):
    made = Shop(broker, vhost, request.param)
    yield made
    made.close()


def counts(job):
    return {name: job.counts.get(name) for name in SENT}


def test_it_sends_each_letter_to_its_origin_in_order(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(700)])
    job = replay(watched(broker), vhost)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 700})
    back = shop.take("work")
    assert [body for _, _, body in back] == [b"%d" % number for number in range(700)]
    method, properties, _ = back[0]
    assert (method.exchange, method.routing_key) == ("orders", "order.created")
    assert set(properties.headers) - {"x-delivery-count"} == {
        "x-warren-replay",
        "x-warren-replay-key",
        "x-warren-replays",
        "x-warren-deaths",
    }
    assert len({one.headers["x-warren-replay-key"] for _, one, _ in back}) == 700
    assert shop.count("dead") == 0


def test_it_leaves_what_no_queue_takes(broker, vhost, shop):
    shop.die([b"a", b"b", b"c"])
    job = replay(watched(broker), vhost, target=Target("exchange", exchange="orders", key="nobody"))
    assert counts(job) == SENT | {"unroutable": 3, "left": 3}
    assert shop.bodies("dead") == [b"a", b"b", b"c"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_it_leaves_what_goes_to_an_exchange_that_is_gone(broker, vhost, shop):
    shop.die([b"a", b"b"])
    shop.channel.exchange_delete("orders")
    assert counts(replay(watched(broker), vhost)) == SENT | {"unroutable": 2, "left": 2}


def test_it_takes_the_first_letters_and_touches_no_other(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(10)])
    job = replay(watched(broker), vhost, first=4, target=Target("queue", queue="work"))
    assert counts(job) == SENT | {"sent": 4, "left": 6}
    rest = shop.take("dead")
    assert [body for _, _, body in rest] == [b"%d" % number for number in range(4, 10)]


def test_it_takes_the_letters_that_were_chosen(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(10)], lambda n: pika.BasicProperties(headers={"shop": str(n % 2)}))
    job = replay(watched(broker), vhost, select=ChosenLetters(headers={"shop": "1"}))
    assert counts(job) == SENT | {"sent": 5, "left": 5}
    assert shop.bodies("work") == [b"1", b"3", b"5", b"7", b"9"]
    assert shop.bodies("dead") == [b"0", b"2", b"4", b"6", b"8"]


def test_it_waits_for_a_yes_after_the_canary(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(10)])
    job = go_on(start(watched(broker), vhost, canary=3))
    assert (job.state, job.counts["sent"]) == ("waiting", 3)
    job.state, job.confirmed = "queued", True
    job.save()
    job = go_on(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 10})
    assert shop.bodies("work") == [b"%d" % number for number in range(10)]


def test_it_holds_back_what_died_again_and_again(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"bad"])
    for _ in range(3):
        assert replay(source, vhost).counts["sent"] == 1
        method, _, _ = shop._get("work")
        shop.channel.basic_reject(method.delivery_tag, requeue=False)
        shop.wait("dead", 1)
    assert counts(replay(source, vhost)) == SENT | {"held": 1, "left": 1}


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_it_holds_back_what_has_no_origin(broker, vhost, shop):
    shop.channel.basic_publish("", "dead", b"by hand")
    assert counts(replay(watched(broker), vhost)) == SENT | {"held": 1, "left": 1}


def test_it_counts_letters_that_died_again(broker, vhost, shop, monkeypatch):
    monkeypatch.setattr(dead_lettered_again, "_WAIT_S", 4.0)
    shop.die([b"good", b"bad"])
    with Rejecting(broker, vhost, "work", b"bad"):
        job = replay(watched(broker), vhost)
    # Reading a quorum queue once more uses up a return before 4.3, so nothing is counted there.
    seen = shop.kind == "classic" or broker.release >= (4, 3)
    assert (job.counts["sent"], job.counts.get("came_back"), job.counts["left"]) == (2, 1 if seen else None, 1)


def test_letters_that_are_alike_go_again_with_a_key_each(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a", b"a", b"a"])
    job = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.mark(job.pk, {(line.page, line.place): LetterOutcome.DOUBT for line in ledger.lines(job.pk)})
    job.params["target"] = {"kind": "origin"}
    assert go_on(doubt_decisions.decide(job, None, "somebody", again=True)).counts["sent"] == 3
    again = {properties.headers["x-warren-replay-key"] for _, properties, _ in shop.take("work")}
    assert again == {line.entry.key.decode() for line in ledger.lines(job.pk)}


def test_a_person_settles_what_is_in_doubt(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a", b"b", b"c"])
    job = replay(source, vhost, first=3, target=Target("exchange", exchange="orders", key="nobody"))
    lines = [(line.page, line.place) for line in ledger.lines(job.pk)]
    ledger.mark(job.pk, dict.fromkeys(lines[:2], LetterOutcome.DOUBT))
    assert go_on(doubt_decisions.decide(job, lines[:1], "somebody", again=False)).counts["deleted"] == 1
    job.params["target"] = {"kind": "origin"}
    again = go_on(doubt_decisions.decide(job, None, "somebody", again=True))
    assert again.counts["sent"] == 1
    (_, properties, body), *rest = shop.take("work")
    assert (body, rest) == (b"b", [])
    first_try = next(iter(ledger.lines(job.pk, {LetterOutcome.SENT_AGAIN}))).entry.key
    assert properties.headers["x-warren-replay-key"] == first_try.decode()
    assert shop.bodies("dead") == [b"c"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_it_sends_letters_from_the_inbox(broker, vhost, shop):
    source = watched(broker)
    shop.die([b"a", b"b"])
    letters = []
    for _ in range(2):
        method, _, _ = shop._get("dead")
        letters.append(method.delivery_tag)
    shop.channel.basic_nack(letters[-1], multiple=True)
    shop.wait("dead", 2)
    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        found = [channel.get(b"dead"), channel.get(b"dead")]
        inbox_storage.store(source, vhost, "dead", found, "somebody")
        channel.ack(found[1].tag, multiple=True)
    job = replay(source, vhost, inbox=True)
    assert counts(job) == SENT | {"sent": 2}
    assert sorted(shop.bodies("work")) == [b"a", b"b"]
    assert set(InboxLetter.objects.values_list("place", flat=True)) == {"replayed"}


def test_whoever_looks_at_a_queue_tells_a_replay_of_letters_that_died_later(broker, vhost):
    shop = Shop(broker, vhost)
    source = watched(broker)
    shop.die([b"a", b"b"])
    job = replay(source, vhost)
    # Where they were sent they are no dead letters.
    scan(source, vhost, "work", 10)
    job.refresh_from_db()
    assert job.counts["came_back"] == 0
    method, _, _ = shop._get("work")
    shop.channel.basic_reject(method.delivery_tag, requeue=False)
    shop.wait("dead", 1)
    scan(source, vhost, "dead", 10)
    job.refresh_from_db()
    assert job.counts["came_back"] == 1
    shop.close()


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_it_tells_returned_letters_from_those_with_a_similar_key(broker, vhost, shop):
    gone = {b"%d" % number for number in range(300) if number % 45 == 7}
    for number in range(300):
        key = "order.gone" if b"%d" % number in gone else "order.kept"
        shop.channel.basic_publish("orders", key, b"%d" % number, pika.BasicProperties(delivery_mode=2))
    for _ in range(300):
        shop.channel.basic_reject(shop._get("work")[0].delivery_tag, requeue=False)
    shop.wait("dead", 300)
    shop.channel.queue_unbind("work", "orders", "order.*")
    shop.channel.queue_bind("work", "orders", "order.kept")
    job = replay(watched(broker), vhost)
    assert job.counts["unroutable"] == len(gone)
    assert set(shop.bodies("dead")) == gone
    assert len(shop.bodies("work")) == 300 - len(gone)


def test_it_stops_after_as_many_failures_as_were_allowed(broker, vhost, shop):
    shop.die([b"%d" % number for number in range(20)])
    job = replay(watched(broker), vhost, stop_after=3, target=Target("exchange", exchange="orders", key="nobody"))
    assert (job.state, job.counts["unroutable"], job.counts["left"]) == ("failed", 3, 20)
