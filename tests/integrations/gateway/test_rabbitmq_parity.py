"""Tests that the gateway responds like the broker's own management API."""

import json
from urllib.parse import quote

import pika
import pytest
import requests

from brokers.registry import services
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import AuditEntry, Role
from dashboard.integrations.gateway import views
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.traffic.stream_reader import stalled_stream
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

PEEK = {"count": 5, "ackmode": "ack_requeue_true", "encoding": "auto"}


@pytest.fixture
def root(broker):
    return GatewayClient(make_user("root", Role.ADMINISTRATOR), register_test_broker(broker))


def test_vhost_member_sees_the_same_lists_as_in_rabbitmq(broker, vhost, watcher):
    broker.api("PUT", f"users/{watcher[0]}", {"password": watcher[1], "tags": "management"})
    broker.api("DELETE", f"permissions/%2F/{watcher[0]}")
    for name in ("Orders.eu", "orders.us", "mails"):
        broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True, "arguments": {"node": "ours"}})
    row = register_test_broker(broker)
    tool = GatewayClient(make_user("ada", (Role.VIEWER, row, vhost)), row)

    def fetch_both(address):
        """Return the gateway's and the broker's responses.

        RabbitMQ returns 500 while another test deletes a vhost.
        """
        answers = tool.call("GET", address), requests.get(f"{broker.management}/api/{address}", auth=watcher)
        return all(answer.status_code < 500 for answer in answers) and [answer.json() for answer in answers]

    for address in (
        "queues?columns=name,arguments",
        "queues?columns=durable&page=1&name=orders",
        "queues?columns=name&page=2&page_size=1&name=^orders&use_regex=true",
        "queues?columns=name&page=1&name=nothing",
        "queues?columns=name&sort=name&sort_reverse=true",
        "overview?columns=object_totals",
    ):
        ours, theirs = wait_until(lambda address=address: fetch_both(address), 60, "both answer")
        if "object_totals" in ours:
            # RabbitMQ counts no consumers for such a user.
            assert ours["object_totals"].pop("consumers") == theirs["object_totals"].pop("consumers", 0)
        assert ours == theirs, address


def test_creating_a_binding_returns_the_location_header(broker, root, vhost):
    broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    address, body = f"bindings/{vhost}/e/amq.topic/q/mails", {"routing_key": "paid.#"}
    direct = requests.post(f"{broker.management}/api/{address}", json=body, auth=(broker.username, broker.password))
    assert root.call("POST", address, json.dumps(body)).headers["Location"] == direct.headers["Location"]


def test_large_message_is_published_without_logging_its_body(broker, root, vhost, monkeypatch):
    broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    message = {"routing_key": "mails", "properties": {}, "payload": "iban" * 750_000, "payload_encoding": "string"}
    assert root.call("POST", f"exchanges/{vhost}//publish", json.dumps(message)).json() == {"routed": True}
    assert "iban" not in str(AuditEntry.objects.get(action="messages.publish").intent)
    peek = '{"count": "1", "ackmode": "ack_requeue_true", "encoding": "auto", "truncate": 4}'
    [peeked] = root.call("POST", f"queues/{vhost}/mails/get", peek).json()
    assert (peeked["payload"], peeked["payload_bytes"]) == ("iban", 3_000_000)
    monkeypatch.setattr(views, "LARGEST_BODY", 1 << 20)
    assert root.call("POST", f"exchanges/{vhost}//publish", json.dumps(message)).status_code == 413


def test_published_headers_are_never_read_as_typed_values(broker, root, vhost):
    broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    headers = {"order": {"type": "order", "value": "x"}, "size": {"type": "long", "value": "XL"}}
    message = {"routing_key": "mails", "properties": {"headers": headers}, "payload": "", "payload_encoding": "string"}
    assert root.call("POST", f"exchanges/{vhost}//publish", json.dumps(message)).json() == {"routed": True}
    [peeked] = broker.api("POST", f"queues/{vhost}/mails/get", PEEK)
    assert peeked["properties"]["headers"] == headers


def test_unusual_count_is_not_read_as_one(broker, root, vhost):
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("mails", durable=True)
        for _ in range(3):
            channel.basic_publish("", "mails", b"mail")

    def get_messages(count, ackmode):
        body = {"count": count, "ackmode": ackmode, "encoding": "auto"}
        return root.call("POST", f"queues/{vhost}/mails/get", json.dumps(body))

    for count in (-1, 5.0, "+5", "0000000005", 2.5, 1e30, 0):
        peeked = get_messages(count, "ack_requeue_true").json()
        assert len(peeked) == len(broker.api("POST", f"queues/{vhost}/mails/get", PEEK | {"count": count})), count
    assert get_messages("many", "ack_requeue_false").status_code >= 400
    assert len(get_messages(-1, "ack_requeue_false").json()) == 3


def test_peeked_headers_match_rabbitmq(broker, root, vhost, amqp):
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.queue_declare("mails", durable=True, arguments={"x-queue-type": "classic"})
    for headers in ({}, {"table": {}, "array": [], "nested": [{"a": "é"}, {}], "binary": b"\xff" * 60}):
        channel.basic_publish("", "mails", b"mail", pika.BasicProperties(headers=headers, type="mail"))
    path = f"queues/{vhost}/mails/get"
    ours, theirs = root.call("POST", path, json.dumps(PEEK)).json(), broker.api("POST", path, PEEK)
    assert [message["properties"] for message in ours] == [message["properties"] for message in theirs]


def test_request_rejected_by_broker_is_logged_as_failed(broker, root, vhost):
    assert root.call("PUT", f"exchanges/{vhost}/orders", '{"type": "none"}').status_code == 400
    assert AuditEntry.objects.get(action="exchange.declare").outcome == "failed"


def test_read_requests_fall_back_to_the_management_user(broker, vhost, watcher):
    broker.api("DELETE", f"permissions/{vhost}/{watcher[0]}")
    given = BrokerInput(
        name="shop",
        management_url=broker.management,
        username=watcher[0],
        password=watcher[1],
        acting_username=broker.username,
        acting_password=broker.password,
    )
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), services.add_broker(given))
    assert tool.call("PUT", f"queues/{vhost}/mails", '{"durable": true}').status_code == 201
    assert tool.call("GET", f"queues/{vhost}/mails").json()["name"] == "mails"
    assert tool.call("GET", "feature-flags").status_code == 200


def test_uncommon_endpoints_return_the_same_status_as_rabbitmq(broker, root, vhost):
    broker.api("PUT", f"queues/{vhost}/q", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    node = broker.api("GET", "nodes")[0]["name"]
    leaders = "health/checks/quorum-queues-without-elected-leaders"
    for method, path, body in (
        ("GET", f"bindings/{vhost}/e//q/q", None),
        ("GET", f"bindings/{vhost}/e//q/q/q", None),
        ("GET", "deprecated-features", None),
        ("GET", f"queues/quorum/{vhost}/q/status", None),
        ("GET", f"shovels/vhost/{vhost}/none", None),
        ("GET", "federation-links/state/down", None),
        ("GET", "health/checks/node-is-mirror-sync-critical", None),
        ("GET", "health/checks/metadata-store/initialized/with-data", None),
        ("GET", f"{leaders}/vhost/{vhost}", None),
        ("GET", f"{leaders}/vhost/{vhost}/pattern/q", None),
        ("GET", f"{leaders}/all-vhosts/pattern/{vhost}", None),
        ("GET", f"users/{vhost}/queues", None),
        ("GET", f"auth/attempts/{node}/source", None),
        ("GET", f"nodes/{node}/memory/ets", None),
        ("POST", f"queues/{vhost}/q/actions", {"action": "unknown"}),
        ("POST", f"queues/{vhost}/none/get", PEEK),
    ):
        auth = (broker.username, broker.password)
        direct = requests.request(method, f"{broker.management}/api/{path}", json=body, auth=auth)
        answer = root.call(method, path, body and json.dumps(body))
        # RabbitMQ returns 500 while another test deletes a vhost.
        assert answer.status_code == direct.status_code or 500 in {answer.status_code, direct.status_code}, path
    broker.api("PUT", f"queues/{vhost}/s", {"durable": True, "arguments": {"x-queue-type": "stream"}})
    assert "does not support streams" in root.call("POST", f"queues/{vhost}/s/get", json.dumps(PEEK)).json()["reason"]


def test_viewer_can_run_the_aliveness_test(broker, vhost):
    row = register_test_broker(broker)
    viewer = GatewayClient(make_user("vera", (Role.VIEWER, row, f"{vhost}*")), row)
    assert wait_until(lambda: viewer.call("GET", f"aliveness-test/{vhost}").json() == {"status": "ok"}, 30, "ok")
    assert viewer.call("GET", f"aliveness-test/{vhost}-none").status_code == 404
    assert viewer.call("GET", "aliveness-test/other").status_code == 404
    assert broker.api("GET", f"queues/{vhost}") == []
    assert not AuditEntry.objects.exists()
    root = GatewayClient(make_user("root", Role.ADMINISTRATOR), row)
    assert root.call("GET", f"aliveness-test/{vhost}").json() == {"status": "ok"}
    # Only the older brokers publish a message for it.
    assert AuditEntry.objects.count() == (broker.release < (4, 1))


@pytest.mark.slow
def test_stream_connection_can_be_closed(broker, root, vhost):
    if not broker.nodes or not broker.nodes[0].get("stream"):
        pytest.skip("This broker has no stream listener.")
    with stalled_stream(broker, vhost, "events", "readers"):
        listed = wait_until(lambda: root.call("GET", f"stream/connections/{vhost}").json(), 30, "the connections")
        path = f"stream/connections/{vhost}/{quote(listed[0]['name'], safe='')}"
        assert root.call("DELETE", path).status_code == 204
    assert AuditEntry.objects.get(action="connection.close").vhost == vhost
