"""Real clients' faults become problems. Warren's clock skips ahead between polls."""

import contextlib
import time

import pika
import pytest

from brokers import tasks
from brokers.core.clock import now_ms
from brokers.detection.clients.drop_causes import Routing, read_publishers
from brokers.detection.clients.reading import get_api
from brokers.findings.models import DetectorRecord, Occurrence, Source
from brokers.metrics.series.metrics import Kind
from brokers.problems.tracking import track_problems
from brokers.registry.details import QueueDetail
from brokers.timeline.models import ObservedChange
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import read, register, tick
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

__all__ = ["read", "tick"]
pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]


@pytest.fixture
def connect(broker, vhost):
    with contextlib.ExitStack() as connections:

        def connect_as(name, channel_max=2047):
            parameters = pika.URLParameters(broker.amqp)
            parameters.virtual_host, parameters.heartbeat, parameters.channel_max = vhost, 0, channel_max
            parameters.client_properties = {"connection_name": name}
            return connections.enter_context(pika.BlockingConnection(parameters))

        yield connect_as


def run_checks(vhost, **must_succeed):
    tasks.check_urgent()
    track_problems(now_ms())
    assert list(DetectorRecord.objects.filter(**must_succeed).exclude(error="").values_list("error")) == []
    found = Occurrence.objects.filter(source=Source.CLIENTS, vhost=vhost, ended_ms=None).exclude(severity="notice")
    return {one.name: one for one in found}


def test_only_ongoing_drops_that_someone_misses_are_problems(broker, vhost, connect, clock, tick, read):
    channel, row = connect("web").channel(), register(broker)
    channel.confirm_delivery()
    for name in ("typo", "unbound", "deleted", "startup", "subscribed"):
        channel.exchange_declare(name, "topic", durable=True)
        channel.queue_declare(f"{name}.q", durable=True, exclusive=name == "subscribed")
        channel.queue_bind(f"{name}.q", name, "created")
    channel.exchange_declare("broadcast", "fanout")
    channel.exchange_declare("celeryev", "topic")
    tick(row)
    # On a new broker, the mistyped key would be a question.
    row.objects_seen.filter(kind="vhost").update(first_seen_ms=now_ms() - 3_600_000)
    read(row)
    channel.queue_unbind("unbound.q", "unbound", "created")
    channel.queue_delete("deleted.q")
    read(row)
    tick(row)
    sent = []

    def publish_and_check(*exchanges):
        for exchange in exchanges * 5:
            channel.basic_publish(exchange, "craeted", b"")
            sent.append(exchange)

        def is_counted():
            stats = (one.get("message_stats", {}) for one in broker.api("GET", f"exchanges/{vhost}"))
            return sum(one.get("publish_in", 0) for one in stats) == len(sent)

        wait_until(is_counted, 60, "RabbitMQ counts the messages")
        clock.advance(25)
        tick(row)
        return run_checks(vhost)

    dropping = "typo", "unbound", "deleted", "subscribed", "broadcast", "celeryev"
    assert publish_and_check("startup", *dropping) == {}
    found = [publish_and_check(*dropping) for _ in range(3)][-1]
    assert {name: one.queues for name, one in found.items()} == {name: [[vhost, f"{name}.q"]] for name in dropping[:3]}
    assert "The only bound routing key is “created”." in found["typo"].detail
    assert "The binding to “unbound.q” was deleted." in found["unbound"].detail
    assert "The queue “deleted.q” was deleted." in found["deleted"].detail
    client = signed_in(make_user(None, Role.VIEWER))
    assert "Unroutable messages" in Page.open(client, f"/brokers/{row.pk}/exchange", vhost=vhost, name="typo").text
    assert [publish_and_check() for _ in range(8)][-1] == {}


def test_a_publisher_that_drops_on_two_exchanges_is_named(broker, vhost, connect):
    first = connect("first").channel()
    second = connect("second").channel()
    began = time.monotonic()
    rounds = 0
    # RabbitMQ averages a channel's rate over 45 seconds.
    while (seconds := time.monotonic() - began) < 55:
        first.basic_publish("amq.topic", "unsubscribed", b"")
        for exchange in ["amq.topic"] * 10 + ["amq.direct"] * 25:
            second.basic_publish(exchange, "mistyped", b"")
        rounds += 1
        second.connection.sleep(0.5)
    pace = rounds / seconds
    routing = Routing(publishers=[("first", "app")], publishers_rate=pace)
    read_publishers(get_api(register(broker)), vhost, routing, 11 * rounds, 11 * pace, [25 * pace])
    assert [name for name, _ in routing.publishers] == ["second"]


def test_direct_replies_are_no_problem(broker, vhost, connect, clock, tick, read):
    channel, row, replies = connect("rpc").channel(), register(broker), []
    channel.queue_declare("calls", durable=True)
    channel.basic_consume("amq.rabbitmq.reply-to", lambda *reply: replies.append(reply), auto_ack=True)
    channel.basic_consume(
        "calls", lambda _, __, call, ___: channel.basic_publish("", call.reply_to, b""), auto_ack=True
    )

    def is_counted():
        channel.connection.process_data_events()
        stats = broker.api("GET", f"exchanges/{vhost}/amq.default").get("message_stats", {})
        return len(replies) == calls and stats.get("publish_in") == 2 * calls

    tick(row)
    read(row)
    for calls in range(5, 30, 5):
        for _ in range(calls - len(replies)):
            channel.basic_publish("", "calls", b"", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
        wait_until(is_counted, 60, "every reply arrives")
        clock.advance(25)
        tick(row)
        assert run_checks(vhost) == {}


def test_the_default_timeout_is_inferred_from_polls(clock):
    row, detail = make_broker("shop"), QueueDetail(type="classic")
    clock.freeze()

    def poll(seconds, **unacked_and_ready):
        for _ in range(seconds // 30):
            clock.advance(30)
            queues = [
                snapshot_queue(
                    "a", name, detail=detail, unacked=unacked, ready=ready, consumers=not ready, redelivered=0
                )
                for name, (unacked, ready) in unacked_and_ready.items()
            ]
            append_snapshot(row, {Kind.QUEUE: queues}, at_ms=clock.now_ms, cadence_ms=30_000)
            # This broker has no server, which the limit and link checks report.
            found = run_checks("a", detector="timeouts")
        return list(found)

    poll(60, tasks=(0, 0), deployed=(0, 0))
    poll(900, tasks=(12, 0), deployed=(0, 0))
    assert poll(930, tasks=(12, 0), deployed=(12, 0)) == []
    assert poll(60, tasks=(0, 12), deployed=(0, 12)) == ["tasks"]
    assert poll(300, tasks=(0, 0), deployed=(0, 0)) == []
    assert {change.title for change in ObservedChange.objects.all()} == {
        "Probable consumer timeout on tasks",
        "Consumer of deployed exited with unacked messages",
    }
