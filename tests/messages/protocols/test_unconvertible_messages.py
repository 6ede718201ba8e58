"""RabbitMQ closes a consumer's connection at a message that it can't convert to the consumer's protocol."""

from decimal import Decimal

import pika
import pytest

from brokers.messages.jobs.archive.archiving import archive_messages
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage, load_queue_protocol
from brokers.messages.reading import lock_cleanup
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.protocols.choice import UnreadableQueueError
from brokers.messages.reading.read_decision import PeekRefusedError, plan_peek
from brokers.messages.store.contents import read_content
from brokers.rabbitmq.policies.derived import UNREACHABLE_LIMIT
from dashboard.accounts.rights import Role
from tests.messages.content.conftest import make_api_caller
from tests.messages.tap.support import watch
from tests.support.builders import make_user
from tests.support.messages.amqp10 import NULL, UUID, build_message, symbol
from tests.support.messages.collecting import collect_now, confirm_collecting
from tests.support.messages.dead_letters import replay as run_replay
from tests.support.messages.scans import read_messages, scan_queue
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.amqp10, pytest.mark.timeout(400)]
BODIES = [b"%d" % number for number in range(10)]
CASES = {
    "uuid": ("0-9-1", {3: "uuid", 4: "long", 8: "uuid"}),
    "decimal": ("1.0", {0: "decimal", 6: "null"}),
    "all": ("0-9-1", {2: "uuid", 5: "decimal", 6: "uuid", 9: "null"}),
}


def fill(shop, kinds, queue="dead"):
    for number, body in enumerate(BODIES):
        kind = kinds.get(number)
        if kind == "uuid":
            shop.app.publish([build_message(body, application={"tenant": UUID})], "", queue)
        elif kind == "long":
            shop.app.publish([build_message(body, properties=[*[NULL] * 6, symbol("t" * 300)])], "", queue)
        elif kind == "null":
            shop.app.publish([build_message(body, annotations={"x-note": NULL})], "", queue)
        else:
            headers = {"price": Decimal("1.5")} if kind else {"table": {"a": 1}}
            shop.channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2, headers=headers))


@pytest.fixture(params=CASES)
def kinds(request, shop):
    handler, kinds = CASES[request.param]
    shop.show_consumers(work=(handler,))
    fill(shop, kinds)
    return kinds


def peek(shop, queue="dead"):
    return [message.raw.body for message in peek_queue(shop.row, shop.vhost, queue, 100).messages]


def require_all(shop, bodies):
    """Before 4.3, a read holds a quorum queue's first message on another channel, which a failure requeues last."""
    may_reorder = shop.kind == "quorum" and shop.broker.release < (4, 3)
    assert (sorted(bodies) if may_reorder else bodies) == BODIES


def list_archived_bodies():
    return [read_content(row).body for row in ArchivedMessage.objects.filter(place="here").order_by("pk")]


def test_peek_reads_all_messages_in_order(shop, kinds):
    bodies = peek(shop)
    require_all(shop, bodies)
    assert [message.raw.body for message in read_messages(scan_queue(shop.row, shop.vhost), range(11))] == bodies
    shop.wait("dead", 10)


def test_replay_moves_all_messages(shop, kinds):
    shop.channel.queue_declare("parked", durable=True)
    assert shop.run(target=Target("queue", queue="parked")).counts["sent"] == 10
    assert shop.count("dead") == 0
    require_all(shop, peek(shop, "parked"))


def test_archive_takes_all_messages_and_then_reads_as_usual(shop, kinds):
    assert len(archive_messages(shop.row, shop.vhost, "dead", 10, "maya").ids) == 10
    require_all(shop, list_archived_bodies())
    fill(shop, {})
    assert peek(shop) == BODIES
    assert load_queue_protocol(shop.row.pk, shop.vhost, "dead").failed_over == []


@pytest.mark.parametrize("kinds", ["uuid", "all"], indirect=True)
def test_repeated_peeks_lose_no_message(shop, kinds):
    for _ in range(22 if shop.kind == "quorum" else 2):
        try:
            peek(shop)
        except UnreadableQueueError:
            assert "decimal" in kinds.values()
        except PeekRefusedError:
            assert shop.broker.release < (4, 3)
    wait_until(lambda: shop.count("dead") + len(list_archived_bodies()) == 10, 30, "all messages are there")
    # Before 4.3, the peeks have used up the deliveries that isolating needs.
    unlimited = {"pattern": "^dead$", "apply-to": "quorum_queues", "definition": {"delivery-limit": UNREACHABLE_LIMIT}}
    shop.broker.api("PUT", f"policies/{shop.vhost}/unlimited", unlimited)
    wait_until(lambda: plan_peek(shop.row, shop.vhost, "dead", 1)[0].delivery_limit is None, 30, "the limit is gone")
    archive_messages(shop.row, shop.vhost, "dead", 10, "maya")
    assert sorted(list_archived_bodies()) == BODIES
    # The archiving's own reads cost up to four.
    assert not ArchivedMessage.objects.filter(place="here", delivery_count__gt=20 + 4).exists()


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_collecting_goes_on(shop, kinds):
    confirm_collecting(shop.row, shop.vhost, "dead")

    def collect():
        collect_now(shop.row)
        return len(list_archived_bodies()) == 10

    wait_until(collect, 20, "all messages are archived")
    assert list_archived_bodies() == BODIES


@pytest.mark.parametrize("shop", ["quorum"], indirect=True)
@pytest.mark.parametrize("limit", [0, 1])
def test_safety_queue_is_archived_whole(shop, limit):
    shop.channel.queue_delete("dead")
    shop.channel.queue_declare("dead", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": limit})
    shop.show_consumers(work=("0-9-1",))
    fill(shop, {0: "uuid"})
    shop.channel.queue_declare("parked", durable=True)
    run_replay(shop.row, shop.vhost, target=Target("queue", queue="parked"))
    wait_until(lambda: not lock_cleanup.release_abandoned_locks(), 60, "the safety queue is gone")
    assert shop.count("dead") + shop.count("parked") + len(list_archived_bodies()) == 10


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
@pytest.mark.parametrize("handler", ["", "0-9-1"])
def test_stream_is_read_whole(shop, handler):
    shop.channel.queue_declare("events", durable=True, arguments={"x-queue-type": "stream"})
    fill(shop, {2: "uuid", 6: "uuid"}, "events")
    if handler:
        load_queue_protocol(shop.row.pk, shop.vhost, "events").save_changes(chosen=handler)
    report = peek_queue(shop.row, shop.vhost, "events", 100)
    assert [(message.offset, message.raw.body) for message in report.messages] == list(enumerate(BODIES))
    assert peek_queue(shop.row, shop.vhost, "events", 2, 6).messages[1].raw.body == b"7"
    exported = []
    peek_queue(shop.row, shop.vhost, "events", 100, each=exported.append)
    assert [message.raw for message in exported] == [message.raw for message in report.messages]


def get_via_gateway(shop, call, count, mode):
    body = {"count": count, "ackmode": f"{mode}_requeue_false", "encoding": "auto"}
    return call("POST", f"/rabbitmq/{shop.row.pk}/api/queues/{shop.vhost}/dead/get", body)


def test_gateway_consumes_all_messages(shop, kinds):
    call = make_api_caller(make_user("ada", Role.ADMINISTRATOR))
    found = []
    for count, mode in ((4, "ack"), (100, "reject")):
        response = get_via_gateway(shop, call, count, mode)
        assert response.status_code == 200, response.text
        found += response.json()
    require_all(shop, [message["payload"].encode() for message in found])
    tables = [message["properties"].get("headers", {}).get("table") for message in found]
    assert tables.count({"a": 1}) == len(BODIES) - len(kinds)
    assert (shop.count("dead"), list_archived_bodies()) == (0, [])


@pytest.mark.parametrize("kinds", ["uuid"], indirect=True)
def test_gateway_rejects_into_the_queues_own_route(shop, kinds):
    shop.channel.queue_declare("parked", durable=True)
    route = {"dead-letter-exchange": "", "dead-letter-routing-key": "parked"}
    shop.broker.api("PUT", f"policies/{shop.vhost}/route", {"pattern": "^dead$", "definition": route})
    response = get_via_gateway(shop, make_api_caller(make_user("ada", Role.ADMINISTRATOR)), 100, "reject")
    shop.wait("parked", len(BODIES))
    assert peek(shop, "parked") == [message["payload"].encode() for message in response.json()]


@pytest.mark.parametrize("shop", ["quorum"], indirect=True)
@pytest.mark.parametrize("limit", [0, 1, 20])
def test_refused_gateway_gets_lose_no_message(shop, limit):
    shop.channel.queue_delete("dead")
    shop.channel.queue_declare("dead", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": limit})
    shop.show_consumers(work=("1.0",))
    fill(shop, {3: "uuid"})
    shop.channel.basic_publish("", "dead", b'{"password": "hunter2"}')
    call = make_api_caller(make_user("ada", Role.ADMINISTRATOR))
    returned = 0
    for _ in range(limit + 2):
        response = get_via_gateway(shop, call, 100, "ack")
        returned += len(response.json()) if response.status_code == 200 else 0
    wait_until(lambda: not lock_cleanup.release_abandoned_locks(), 60, "the safety queue is gone")
    wait_until(lambda: shop.count("dead") + len(list_archived_bodies()) + returned == 11, 30, "all messages are there")


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
@pytest.mark.parametrize("handler", ["", "0-9-1"])
def test_stream_is_tapped_whole(shop, handler):
    shop.channel.queue_declare("events", durable=True, arguments={"x-queue-type": "stream"})
    if handler:
        load_queue_protocol(shop.row.pk, shop.vhost, "events").save_changes(chosen=handler)
        with watch(shop.row, shop.vhost, "events") as session:
            fill(shop, {2: "uuid"}, "events")
            wait_until(session.ended.is_set, 20, "RabbitMQ closes the connection")
        assert "Try again." in session.end_reason
    with watch(shop.row, shop.vhost, "events") as session:
        fill(shop, {2: "uuid", 6: "uuid"}, "events")
        wait_until(lambda: session.buffer.received == len(BODIES), 20, "all arrive", lambda: session.end_reason)
        assert [message.delivery.body for message in iter(session.buffer.pop, None)] == BODIES
