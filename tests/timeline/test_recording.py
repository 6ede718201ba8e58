"""Tests how Warren detects changes on a real broker, and distinguishes them from its own."""

import json

import pika
import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Consumer, Exchange, Queue, QueueRef, Vhost
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.timeline.models import AffectedObject, ObservedChange
from brokers.timeline.recorder import record_changes
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.operations.actions import operations
from dashboard.operations.actions.undo import preview_undo, undo_audit_entry
from dashboard.timeline.queries import TimelineTarget, read_timeline
from tests.brokers.polling.conftest import read
from tests.integrations.gateway.test_permissions import GatewayClient
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until

__all__ = ["read"]
pytestmark = pytest.mark.django_db(transaction=True)


def list_events(*target):
    found = read_timeline(get_command_line_actor().rights, TimelineTarget(*target)).events
    return [(event.title, event.detail, event.who == "Found on the broker") for event in reversed(found)]


@pytest.mark.gate
def test_declarations_and_bindings_through_the_gateway_are_no_outside_changes(any_broker, vhost, read):
    shop = register_test_broker(any_broker)
    tool = GatewayClient(make_user("root", Role.ADMINISTRATOR), shop)
    any_broker.api("PUT", f"exchanges/{vhost}/audit", {"type": "fanout"})
    any_broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    read(shop)
    for method, path, body in (
        ("PUT", f"queues/{vhost}/orders", {"durable": True}),
        ("PUT", f"exchanges/{vhost}/events", {"type": "topic"}),
        ("POST", f"bindings/{vhost}/e/events/q/mails", {"routing_key": "mail"}),
        ("POST", f"bindings/{vhost}/e/events/e/audit", {"routing_key": "all"}),
    ):
        assert tool.call(method, path, json.dumps(body)).status_code == 201
    any_broker.api("PUT", f"queues/{vhost}/outside", {"durable": True})
    read(shop)
    events = list_events(shop.pk, vhost)
    assert [title for title, _, is_outside in events if is_outside] == ["Queue outside declared"]
    assert len(events) == 5

    with any_broker.connect(vhost) as amqp:
        any_broker.api("PUT", f"exchanges/{vhost}/dlx", {"type": "fanout"})
        channel = amqp.channel()
        channel.queue_bind("mails", "dlx", "dead")
        channel.queue_declare("work", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
        channel.confirm_delivery()
        channel.basic_publish("", "work", b"x")
    recorded = AffectedObject.objects.count()
    assert tool.call("DELETE", f"bindings/{vhost}/e/dlx/q/mails/dead").status_code >= 400
    assert AffectedObject.objects.count() == recorded


@pytest.mark.gate
def test_changes_inside_and_outside_warren_are_recorded_once(broker, vhost, amqp, read):
    shop, channel = register_test_broker(broker), amqp.channel()
    policy = {"pattern": "^orders$", "definition": {"max-length": 20}}

    def run_operation(action, **values):
        return operations.run(
            get_command_line_actor(), shop, OPERATIONS[action], {"vhost": vhost, **values}, NO_CONSENT
        )

    for name in ("orders", "mails"):
        channel.queue_declare(name, durable=True)
    channel.exchange_declare("events", "topic", durable=True)
    channel.queue_bind("orders", "events", "order.#")
    broker.api("PUT", f"policies/{vhost}/limits", policy)
    read(shop)
    assert list_events(shop.pk, vhost) == []

    changed = run_operation("policy.set", name="limits", definition={"max-length": 10})
    run_operation("queue.declare", name="invoices")
    run_operation("binding.add", source="events", destination="mails", routing_key="mail.#")
    channel.queue_unbind("orders", "events", "order.#")
    channel.queue_declare("", exclusive=True)
    read(shop)
    own_policy = ("Policy limits changed", "max-length 20 → 10", False)
    unbound = ("orders unbound from events", "Routing key order.#", True)
    assert list_events(shop.pk, vhost, "queue", "orders") == [own_policy, unbound]
    assert [title for title, _, _ in list_events(shop.pk, vhost, "queue", "mails")] == ["mails was bound to events"]
    assert len(list_events(shop.pk, vhost)) == 5
    assert list_events(shop.pk, vhost)[-1] == ("Temporary queues amq.gen-*", "At least 1 declared", False)

    assert (
        "Policy “limits” will change: max-length 10 → 20."
        in preview_undo(get_command_line_actor(), shop, changed.entry_id).notes
    )
    # Someone reverts Warren's undo before the next definitions fetch, which then sees no difference.
    undo_audit_entry(get_command_line_actor(), shop, changed.entry_id, NO_CONSENT)
    broker.api("PUT", f"policies/{vhost}/limits", {**policy, "definition": {"max-length": 10}})
    run_operation("exchange.delete", name="events")
    read(shop)
    read(shop)
    assert list_events(shop.pk, vhost, "policy", "limits")[1:] == [
        ("Policy limits changed by undo", "max-length 10 → 20", False),
        ("Policy limits changed", "max-length 20 → 10", True),
    ]
    assert list_events(shop.pk, vhost, "queue", "mails")[-1] == ("Exchange events was deleted", "", False)
    assert len(list_events(shop.pk, vhost)) == 8


@pytest.mark.slow
def test_disconnections_and_upgrades_are_recorded(broker, vhost, amqp, read):
    shop = register_test_broker(broker)
    amqp.channel().queue_declare("orders", durable=True)

    def connect_consumer(version):
        properties = {"app": "worker", "app_version": version}
        credentials = pika.PlainCredentials(broker.username, broker.password)
        host, port = amqp._impl.params.host, amqp._impl.params.port
        parameters = pika.ConnectionParameters(host, port, vhost, credentials, client_properties=properties)
        connection = pika.BlockingConnection(parameters)
        connection.channel().basic_consume("orders", lambda *_: None)
        return connection

    def read_when_listed(count):
        def is_listed():
            connections = {one["name"] for one in broker.api("GET", f"vhosts/{vhost}/connections")}
            details = [one["channel_details"] or {} for one in broker.api("GET", f"consumers/{vhost}")]
            return [one.get("connection_name") in connections for one in details] == [True] * count

        wait_until(is_listed, 60, "RabbitMQ to list the consumers")
        read(shop)

    with connect_consumer("1.0"):
        read_when_listed(1)
    read_when_listed(0)
    with connect_consumer("2.0"):
        read_when_listed(1)
    assert list_events(shop.pk, vhost, "queue", "orders") == [
        ("Last consumer left orders", "Consumers 1 → 0", False),
        ("Consumers reconnected with worker 2.0", "orders · Previously 1.0", False),
    ]


def build_definitions(*queues, consumed=(), **more):
    fields = {
        "vhosts": [Vhost(name="shop")],
        "closed": frozenset(),
        "exchanges": [Exchange(vhost="shop")],
        "queues": [Queue(vhost="shop", name=name, type="classic", durable=True) for name in queues],
        "consumers": [Consumer(queue=QueueRef(vhost="shop", name=name)) for name in consumed],
    }
    return BrokerDefinitions(**fields | more)


def test_bulk_changes_are_grouped():
    shop, names = make_broker(), [f"q{number}" for number in range(50)]
    for definitions in (
        build_definitions(*names, consumed=names),
        build_definitions(queues=None, consumers=None),
        build_definitions(closed=frozenset({"shop"})),
        build_definitions(vhosts=None),
        build_definitions(*names, consumed=names),
    ):
        record_changes(shop, definitions, now_ms())
    assert list_events(shop.pk) == []
    record_changes(shop, build_definitions(*names[:10]), now_ms())
    assert sorted(list_events(shop.pk)) == [
        ("40 queues deleted", "q10, q11, q12 and 37 more", True),
        ("Last consumer left 10 queues", "q0, q1, q2 and 7 more", False),
    ]
    assert [title for title, _, _ in list_events(shop.pk, "shop", "queue", "q49")] == ["40 queues deleted"]


def test_consumer_disconnect_time_is_estimated_from_metrics():
    shop, start = make_broker(), now_ms() - 60_000
    record_changes(shop, build_definitions("orders", consumed=["orders"]), start)
    for second in range(0, 60, 5):
        queue = snapshot_queue("shop", "orders", consumers=int(second < 30), ready=0)
        append_snapshot(shop, {Kind.QUEUE: [queue]}, at_ms=start + second * 1000)
    record_changes(shop, build_definitions("orders"), now_ms())
    change = ObservedChange.objects.get()
    assert start + 10_000 <= change.since_ms <= start + 25_000 <= change.at_ms <= start + 35_000
