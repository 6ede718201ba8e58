"""A look at a real queue leaves behind what its plan announced, and loses nothing."""

from __future__ import annotations

import os
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pika
import pytest
from django.db import connections

from brokers.messages import inbox, look, queue_lock
from brokers.messages.look_plan import Refusal, WhyTaken
from brokers.messages.models import InboxLetter, QueueHold
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.amqp.wire import FRAME_MAX
from brokers.rabbitmq.deaths import came_from
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind
from tests.letters.test_looks_real import died_by_limit
from tests.support.brokers import TestBroker
from tests.support.letters import Shop, watched
from tests.support.looking import address_of, fill, held, text

pytestmark = pytest.mark.django_db(transaction=True)

# The suite has little time: `WARREN_TEST_LOOKS=200 pytest tests/letters/test_look.py` looks more often.
LOOKS = int(os.environ.get("WARREN_TEST_LOOKS", "30"))
QUEUES = {
    "classic": ("classic", None),
    "quorum by default": ("quorum", None),
    "quorum with a limit of 3": ("quorum", 3),
    "quorum without a limit": ("quorum", -1),
}
BODIES = [b"%d" % number for number in range(15)]


def known(broker: Broker, vhost: str, name: str, detail: QueueDetail | None = None) -> None:
    """Let Warren know a queue as collecting finds it: by default one that gets no dead letters."""
    BrokerObject.objects.create(
        broker=broker,
        kind=Kind.QUEUE.value,
        slot=secrets.randbelow(1 << 30),
        vhost=vhost,
        name=name,
        detail=msgspec.json.encode(detail or QueueDetail(type="quorum")),
        revision=1,
        first_seen_ms=0,
    )


@pytest.mark.parametrize(("queue_type", "limit"), QUEUES.values(), ids=QUEUES)
def test_looks_in_a_row_change_what_the_plan_announced(
    broker: TestBroker, vhost: str, queue_type: str, limit: int | None
) -> None:
    arguments: Table = ((b"x-queue-type", text(queue_type)),)
    if limit is not None and (limit > 0 or broker.release >= (4, 0)):
        arguments += ((b"x-delivery-limit", Field("I", limit)),)
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", BODIES, arguments)
    here = watched(broker)
    known(here, vhost, "dlq")
    # Up to 4.0 each look uses one of the returns that letters have.
    counted = queue_type == "quorum" and (broker.release == (4, 0) if limit is None else limit > 0)
    returns = (limit or 20) if counted and broker.release < (4, 3) else None
    counts = 0
    for number in range(LOOKS if returns is None else min(returns, LOOKS)):
        plan = look.plan_look(here, vhost, "dlq", 12)[1]
        assert plan.returns_left == (None if returns is None else returns - number)
        found = look.look(here, vhost, "dlq", 12)
        assert [one.letter.body for one in found.letters] == BODIES[:12]
        assert [one.position for one in found.letters] == list(range(1, 13))
        assert {one.redelivered for one in found.letters} == {number > 0}
        assert {one.delivery_count or 0 for one in found.letters} == {counts}
        assert not found.taken
        counts += found.changes.delivery_count
    if returns is not None and returns < LOOKS:
        with pytest.raises(look.LookRefusedError) as refused:
            look.look(here, vhost, "dlq", 12)
        assert refused.value.plan.why_taken is WhyTaken.NO_RETURNS_LEFT
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        _, there = held(connection, "dlq", len(BODIES))
    assert [one.body for one in there] == BODIES


def test_looks_at_a_stream_change_nothing(broker: TestBroker, vhost: str) -> None:
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "log", BODIES, ((b"x-queue-type", text("stream")),))
    here = watched(broker)
    for _ in range(LOOKS // 10):
        found = look.look(here, vhost, "log", 12, 2)
        assert [(one.offset, one.letter.body) for one in found.letters] == list(enumerate(BODIES))[2:14]
        assert not found.changes.redelivered


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_many_letters_go_back_in_order(broker: TestBroker, vhost: str, queue_type: str) -> None:
    bodies = [b"%d" % number for number in range(2500)]
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", bodies, ((b"x-queue-type", text(queue_type)),))
    here = watched(broker)
    known(here, vhost, "dlq")
    for wanted in (2400, 700, 2500):
        found = look.look(here, vhost, "dlq", wanted)
        assert [one.letter.body for one in found.letters] == bodies[:wanted]
    assert not broker.api("GET", f"policies/{vhost}")


def test_letters_that_died_by_their_limit_survive_looks_behind_a_raised_limit(broker: TestBroker, vhost: str) -> None:
    if broker.release < (4, 3):
        pytest.skip("letters arrive over the limit from 4.3 on")
    died_by_limit(address_of(broker, vhost), "quorum")
    here = watched(broker)
    for _ in range(5):
        found = look.look(here, vhost, "dlq", 10, raise_limit=True)
        assert [(one.letter.body, one.delivery_count) for one in found.letters] == [(b"0", 21), (b"1", 21), (b"2", 21)]
        assert not broker.api("GET", f"policies/{vhost}")


def test_a_letter_with_headers_larger_than_a_frame_is_read_as_others(broker: TestBroker, vhost: str) -> None:
    shop = Shop(broker, vhost)
    # RabbitMQ adds death headers to it.
    trace = pika.BasicProperties(headers={"trace": "x" * 130_950})
    shop.die([b"0", b"1", b"2"], lambda number: trace if number == 1 else pika.BasicProperties())
    shop.close()
    here = watched(broker)
    found = look.look(here, vhost, "dead", 3)
    assert [one.letter.body for one in found.letters] == [b"0", b"1", b"2"]
    assert len(found.letters[1].letter.properties) > FRAME_MAX
    assert len(inbox.take(here, vhost, "dead", 3, "").ids) == 3
    # Its deaths don't fit under a name of Warren's own; where it came from does.
    assert inbox.put_back(here, vhost, "dead", InboxLetter.objects.all()) == 3
    origin = came_from(headers_of(look.look(here, vhost, "dead", 3).letters[1].letter.properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key) == (b"orders", b"order.created")


def test_a_consumer_that_came_a_moment_ago_and_leaves_no_letter_is_noticed(
    any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    """The management API does not report it yet, and Warren would wait for letters without end."""
    channel = amqp.channel()
    channel.queue_declare("dlq", durable=True, arguments={"x-single-active-consumer": True})
    here = watched(any_broker)
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("dlq", lambda *_: None)
    for body in ("0", "1"):
        channel.basic_publish("", "dlq", body)
    for read in (look.look, lambda *asked: inbox.take(*asked, "ada")):
        with pytest.raises(look.LookRefusedError) as refused:
            read(here, vhost, "dlq", 2)
        assert refused.value.plan.refusal is Refusal.SINGLE_ACTIVE_CONSUMER


def test_letters_are_not_held_longer_than_is_said(any_broker: TestBroker, vhost: str, monkeypatch: Any) -> None:
    with connect(address_of(any_broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", [b"%d" % number for number in range(3000)])
    monkeypatch.setattr(look, "_READ_AT_MOST_S", 0.0)
    found = look.look(watched(any_broker), vhost, "dlq", 3000)
    assert 0 < found.count < 3000
    assert found.fewer.startswith("The peek reached its time limit of 60 s")


def test_two_people_look_one_after_the_other(any_broker: TestBroker, vhost: str, monkeypatch: Any) -> None:
    monkeypatch.setattr(queue_lock, "_PATIENCE_S", 60.0)
    with connect(address_of(any_broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", BODIES)
    here = watched(any_broker)
    with queue_lock.lock(here, vhost, "dlq"), ThreadPoolExecutor(1) as pool:
        second = pool.submit(_look_in_a_thread, here, vhost)
        time.sleep(0.5)
        assert not second.done()
        QueueHold.objects.all().delete()
        assert second.result() == len(BODIES)


def _look_in_a_thread(here: Broker, vhost: str) -> int:
    try:
        return look.look(here, vhost, "dlq", 100).count
    finally:
        connections.close_all()
