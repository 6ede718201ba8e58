"""A tap shows only its own queue's or exchange's messages from the firehose, as their consumers get them."""

import json
import time
from decimal import Decimal

import pika
import pytest

from brokers.messages.content.models import MaskingRule
from brokers.messages.tap.firehose import restore_timestamp
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from dashboard.messages.actions.tap_feed import TapFeed, serialize_message
from tests.messages.tap.support import drain, list_leftovers, publish, read_bodies, set_policy, watch
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_queue_tap_shows_every_route_to_its_queue_and_nothing_else(here, vhost, channel):
    channel.queue_declare("work.secret", durable=True)
    channel.queue_bind("work.secret", "orders", "secret")
    channel.exchange_declare("guarded", "direct", arguments={"alternate-exchange": "orders"})
    with watch(here, vhost) as session:
        channel.exchange_bind("orders", "amq.fanout")
        for exchange, key in (("orders", "secret"), ("", "work.secret"), ("orders", "work")):
            publish(channel, exchange, key, b"other", {"routed_queues": ["work"]})
        for exchange, key in (("orders", "order.new"), ("", "work"), ("amq.fanout", "order.a"), ("guarded", "order.b")):
            publish(channel, exchange, key, key.encode())
    assert read_bodies(session, 4) == drain(channel, "work") == [b"order.new", b"work", b"order.a", b"order.b"]


@pytest.mark.parametrize("name", ["#", "*", "orders", "", "amq.default"])
def test_exchange_tap_shows_no_other_exchange(here, vhost, channel, name):
    for exchange in ("#", "*", "orders.eu"):
        channel.exchange_declare(exchange)
    channel.queue_declare("warren.safety.1", durable=True)
    with watch(here, vhost, name, "exchange") as session:
        publish(channel, "", "warren.safety.1", b"Warren's own")
        for exchange in ("#", "*", "orders.eu", "orders", ""):
            publish(channel, exchange, "work", f"to {exchange}".encode())
    assert read_bodies(session, 1) == [f"to {name.removeprefix('amq.default')}".encode()]


def test_application_cannot_forge_a_copy(here, vhost, channel):
    channel.exchange_bind("amq.rabbitmq.trace", "amq.fanout")
    forged = {"exchange_name": "", "routing_keys": ["work"], "routed_queues": ["work"], "properties": {}, "node": "n"}
    with watch(here, vhost) as session:
        publish(channel, "amq.fanout", "publish.orders", b"forged", forged)
        publish(channel, "", "work", b"real")
    assert read_bodies(session, 1) == [b"real"]


def test_message_equals_the_one_in_the_queue(here, vhost, channel):
    channel.queue_declare("plain", durable=True, arguments={"x-queue-type": "classic"})
    headers = {"properties": {"a": [1, None, b"\xff"]}, "price": Decimal("1.20"), "big": 2**40, "BCC": ["work"]}
    texts = ("content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "type", "app_id")
    variants = [
        pika.BasicProperties(),
        pika.BasicProperties(headers={}, timestamp=3_000_000_000),
        pika.BasicProperties(timestamp=int(1000 * time.time())),
        pika.BasicProperties(
            **{name: name for name in texts}, headers=headers, delivery_mode=2, priority=200, expiration="600000"
        ),
    ]
    with watch(here, vhost, "plain") as session:
        for properties in variants:
            channel.basic_publish("", "plain", b"\xff", properties)
    with connect(get_amqp_address(here, vhost), "consumer") as connection:
        consumer = connection.channel()
        for _ in variants:
            seen = session.buffer.pop().delivery
            queued = consumer.get(b"plain")
            assert (seen.exchange, seen.routing_key, seen.body) == (b"", b"plain", b"\xff")
            assert seen.properties == queued.properties


def test_timestamp_in_seconds_is_never_taken_for_milliseconds():
    # At this time, both units have the same lowest 32 bits.
    now_ms = 1_801_392_690_000 + (1_801_392_690 - 1_801_392_690_000) % 2**32
    assert restore_timestamp(now_ms // 1000, now_ms) == now_ms // 1000
    assert restore_timestamp(0, now_ms) == 0


def test_nested_headers_are_masked_and_the_publisher_is_not_shown(broker, here, vhost, channel):
    MaskingRule.objects.create(kind="field", pattern="x-customer")
    with watch(here, vhost) as session:
        publish(channel, "orders", "order.new", b"{}", {"x-customer": "Zebulon", "x-region": "north"})
    (shown,) = (json.dumps(serialize_message(*one)) for one in TapFeed(session).read(""))
    assert "north" in shown
    assert not [text for text in ("Zebulon", broker.username, "127.0.0.1", "routed_queues") if text in shown]


def test_low_limit_is_reported_and_no_copy_is_dead_lettered(broker, here, vhost, channel):
    channel.queue_declare("dead", durable=True)
    channel.queue_bind("dead", "amq.fanout")
    limits = {"max-length-bytes": 0, "overflow": "reject-publish-dlx", "dead-letter-exchange": "amq.fanout"}
    set_policy(broker, vhost, limits, pattern=r"^warren\.")
    with watch(here, vhost) as session:
        assert {publish(channel, "orders", "order.new", bytes(100_000)) for _ in range(30)} == {"confirmed"}
    assert "sets max-length-bytes to 0" in session.describe().blind_spots[-1]
    assert (len(drain(channel, "work")), drain(channel, "dead")) == (30, [])


def test_exchange_with_a_very_long_name_ends_only_the_tap(broker, here, vhost, channel):
    name = "e" * 250
    channel.exchange_declare(name, "fanout")
    channel.queue_bind("work", name, "k")
    with watch(here, vhost, name, "exchange") as refused, watch(here, vhost) as session:
        assert publish(channel, name, "k", b"1") == "confirmed"
        assert session.ended.wait(scale_timeout(20))
    assert all("over 247 bytes" in one.end_reason for one in (refused, session)), session.end_reason
    assert drain(channel, "work") == [b"1"]
    wait_until(lambda: not list_leftovers(broker, vhost), 20, "the tap's queue is gone")
