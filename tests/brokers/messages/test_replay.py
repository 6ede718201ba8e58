"""Tests for replays on real brokers: targets, selection and the headers that they add."""

import pika
import pytest

from brokers.messages.ledger import doubt_decisions, ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.peek.filtering import peek_and_group_messages
from brokers.messages.store import storage
from brokers.rabbitmq.amqp.connection import connect
from tests.brokers.messages.test_amqp_client import build_amqp_address
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline

pytestmark = pytest.mark.django_db(transaction=True)

SENT = {"sent": 0, "in_doubt": 0, "unroutable": 0, "held": 0, "left": 0}


@pytest.fixture(params=["classic", "quorum"])
def shop(request, broker, vhost):
    made = Shop(broker, vhost, request.param)
    yield made
    made.close()


def counts(job):
    return {name: job.counts.get(name) for name in SENT}


def test_sends_each_message_to_its_origin_in_order(broker, vhost, shop):
    shop.dead_letter([b"%d" % number for number in range(700)])
    job = replay(register_test_broker(broker), vhost)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 700})
    back = shop.take("work")
    assert [body for _, _, body in back] == [b"%d" % number for number in range(700)]
    method, properties, _ = back[0]
    assert (method.exchange, method.routing_key) == ("orders", "order.created")
    assert set(properties.headers) - {"x-delivery-count"} == {
        "x-warren-replay",
        "x-warren-replay-key",
        "x-warren-publish",
        "x-warren-queue",
        "x-warren-replays",
        "x-warren-deaths",
    }
    assert len({one.headers["x-warren-replay-key"] for _, one, _ in back}) == 700
    assert shop.count("dead") == 0


def test_unroutable_messages_stay_in_the_queue(broker, vhost, shop):
    shop.dead_letter([b"a", b"b", b"c"])
    job = replay(register_test_broker(broker), vhost, target=Target("exchange", exchange="orders", key="nobody"))
    assert counts(job) == SENT | {"unroutable": 3, "left": 3}
    assert shop.bodies("dead") == [b"a", b"b", b"c"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_messages_for_deleted_exchange_stay_in_the_queue(broker, vhost, shop):
    shop.dead_letter([b"a", b"b"])
    shop.channel.exchange_delete("orders")
    assert counts(replay(register_test_broker(broker), vhost)) == SENT | {"unroutable": 2, "left": 2}


def test_replays_only_the_first_n_messages(broker, vhost, shop):
    shop.dead_letter([b"%d" % number for number in range(10)])
    job = replay(register_test_broker(broker), vhost, first=4, target=Target("queue", queue="work"))
    assert counts(job) == SENT | {"sent": 4, "left": 6}
    rest = shop.take("dead")
    assert [body for _, _, body in rest] == [b"%d" % number for number in range(4, 10)]


def test_replays_only_selected_messages(broker, vhost, shop):
    shop.dead_letter(
        [b"%d" % number for number in range(10)], lambda n: pika.BasicProperties(headers={"shop": str(n % 2)})
    )
    job = replay(register_test_broker(broker), vhost, select=MessageSelection(headers={"shop": "1"}))
    assert counts(job) == SENT | {"sent": 5, "left": 5}
    assert shop.bodies("work") == [b"1", b"3", b"5", b"7", b"9"]
    assert shop.bodies("dead") == [b"0", b"2", b"4", b"6", b"8"]


def test_replay_waits_for_confirmation_after_the_first_batch(broker, vhost, shop):
    shop.dead_letter([b"%d" % number for number in range(10)])
    job = run_job_inline(enqueue_replay(register_test_broker(broker), vhost, canary=3))
    assert (job.state, job.counts["sent"]) == ("waiting", 3)
    job.state, job.confirmed = "queued", True
    job.save()
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 10})
    assert shop.bodies("work") == [b"%d" % number for number in range(10)]


@pytest.mark.slow
def test_message_is_skipped_after_three_replays(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"bad"])
    for _ in range(3):
        assert replay(source, vhost).counts["sent"] == 1
        method, _, _ = shop._get("work")
        shop.channel.basic_reject(method.delivery_tag, requeue=False)
        shop.wait("dead", 1)
    assert counts(replay(source, vhost)) == SENT | {"held": 1, "left": 1}


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_message_without_an_origin_is_skipped(broker, vhost, shop):
    shop.channel.basic_publish("", "dead", b"by hand")
    assert counts(replay(register_test_broker(broker), vhost)) == SENT | {"held": 1, "left": 1}


def test_resent_identical_messages_keep_their_own_replay_key_headers(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"a", b"a"])
    job = replay(source, vhost, target=Target("exchange", exchange="orders", key="nobody"))
    ledger.update_message_outcomes(
        job.pk, {(line.batch, line.place): MessageOutcome.DOUBT for line in ledger.iter_logged_messages(job.pk)}
    )
    job.params["target"] = {"kind": "origin"}
    assert (
        run_job_inline(doubt_decisions.start_job_for_unconfirmed_messages(job, None, "somebody", again=True)).counts[
            "sent"
        ]
        == 3
    )
    again = {properties.headers["x-warren-replay-key"] for _, properties, _ in shop.take("work")}
    assert again == {line.entry.key.decode() for line in ledger.iter_logged_messages(job.pk)}


def test_unconfirmed_messages_can_be_deleted_or_resent(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"b", b"c"])
    job = replay(source, vhost, first=3, target=Target("exchange", exchange="orders", key="nobody"))
    lines = [(line.batch, line.place) for line in ledger.iter_logged_messages(job.pk)]
    ledger.update_message_outcomes(job.pk, dict.fromkeys(lines[:2], MessageOutcome.DOUBT))
    assert (
        run_job_inline(
            doubt_decisions.start_job_for_unconfirmed_messages(job, lines[:1], "somebody", again=False)
        ).counts["deleted"]
        == 1
    )
    job.params["target"] = {"kind": "origin"}
    again = run_job_inline(doubt_decisions.start_job_for_unconfirmed_messages(job, None, "somebody", again=True))
    assert again.counts["sent"] == 1
    (_, properties, body), *rest = shop.take("work")
    assert (body, rest) == (b"b", [])
    first_try = next(iter(ledger.iter_logged_messages(job.pk, {MessageOutcome.SENT_AGAIN}))).entry.key
    assert properties.headers["x-warren-replay-key"] == first_try.decode()
    assert shop.bodies("dead") == [b"c"]


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_replays_messages_from_the_archive(broker, vhost, shop):
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"b"])
    messages = []
    for _ in range(2):
        method, _, _ = shop._get("dead")
        messages.append(method.delivery_tag)
    shop.channel.basic_nack(messages[-1], multiple=True)
    shop.wait("dead", 2)
    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        found = [channel.get(b"dead"), channel.get(b"dead")]
        storage.store_messages(source, vhost, "dead", found, "somebody")
        channel.ack(found[1].tag, multiple=True)
    job = replay(source, vhost, from_archive=True)
    assert counts(job) == SENT | {"sent": 2}
    assert sorted(shop.bodies("work")) == [b"a", b"b"]
    assert set(ArchivedMessage.objects.values_list("place", flat=True)) == {"replayed"}


def test_peeking_counts_replayed_messages_that_failed_again(broker, vhost):
    shop = Shop(broker, vhost)
    source = register_test_broker(broker)
    shop.dead_letter([b"a", b"b"])
    job = replay(source, vhost)
    # Messages in the target queue haven't failed again.
    peek_and_group_messages(source, vhost, "work", 10)
    job.refresh_from_db()
    assert not job.counts.get("came_back")
    method, _, _ = shop._get("work")
    shop.channel.basic_reject(method.delivery_tag, requeue=False)
    shop.wait("dead", 1)
    peek_and_group_messages(source, vhost, "dead", 10)
    job.refresh_from_db()
    assert job.counts["came_back"] == 1
    shop.close()


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_only_unroutable_messages_remain_after_a_replay(broker, vhost, shop):
    gone = {b"%d" % number for number in range(300) if number % 45 == 7}
    for number in range(300):
        key = "order.gone" if b"%d" % number in gone else "order.kept"
        shop.channel.basic_publish("orders", key, b"%d" % number, pika.BasicProperties(delivery_mode=2))
    for _ in range(300):
        shop.channel.basic_reject(shop._get("work")[0].delivery_tag, requeue=False)
    shop.wait("dead", 300)
    shop.channel.queue_unbind("work", "orders", "order.*")
    shop.channel.queue_bind("work", "orders", "order.kept")
    job = replay(register_test_broker(broker), vhost)
    assert job.counts["unroutable"] == len(gone)
    assert set(shop.bodies("dead")) == gone
    assert len(shop.bodies("work")) == 300 - len(gone)


def test_replay_stops_after_too_many_failures(broker, vhost, shop):
    shop.dead_letter([b"%d" % number for number in range(20)])
    job = replay(
        register_test_broker(broker), vhost, stop_after=3, target=Target("exchange", exchange="orders", key="nobody")
    )
    assert (job.state, job.counts["unroutable"], job.counts["left"]) == ("failed", 3, 20)
