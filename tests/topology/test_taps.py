"""Whatever reads routes from a broker sees the same ones with and without a live tap."""

import pytest

from brokers.access.definitions import fetch_users_and_permissions
from brokers.access.suggestions.vhost_objects import read_vhost_objects
from brokers.rabbitmq.definitions.document import read_definitions
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.cascade import find_cascading_deletions
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_management_user_client
from brokers.topology.reading import fetch_topology
from dashboard.accounts.rights import Role
from dashboard.cluster.queries.own_objects import fetch_own_objects
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.side_effects import find_side_effects
from tests.messages.tap.support import declare_orders, list_leftovers, publish
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db

TAP = "warren.tap.0123abcd"


def test_tap_is_visible_only_by_name(broker, vhost, amqp):
    channel = amqp.channel()
    channel.exchange_declare("orders", "topic", durable=True)
    channel.queue_declare("picking", durable=True)
    channel.queue_declare(TAP, exclusive=True, arguments={"x-queue-type": "classic", "x-dead-letter-exchange": TAP})
    channel.queue_bind(TAP, "amq.rabbitmq.trace", "publish.#")
    channel.queue_bind("picking", "amq.rabbitmq.trace", "deliver.#")
    channel.queue_bind("picking", "orders", "order.*")
    registered = register_test_broker(broker)
    calls = OperationCalls(get_management_user_client(registered))
    exchange = {"vhost": vhost, "name": "orders"}
    topology = fetch_topology(registered, vhost)

    views = {
        "queues": calls.api.list_queues(vhost),
        "topology": (topology.queues, topology.exchanges, topology.bindings),
        "exchange bindings": calls.api.list_exchange_bindings(vhost, "amq.rabbitmq.trace"),
        "exchange page": calls.fetch_json("exchanges", vhost, "amq.rabbitmq.trace", "bindings", "source"),
        "undo": find_cascading_deletions(calls.fetch_json, "exchange", exchange),
        "delete preview": find_side_effects(calls, [Step("exchange.delete", exchange)]),
        "vhost delete preview": QueueCounter(registered).get_queues(vhost),
        "backup": export_definitions(calls.client, vhost),
        "suggestions": read_vhost_objects(registered, vhost, 0),
        "access": fetch_users_and_permissions(registered),
    }

    assert [name for name, view in views.items() if TAP in repr(view) or "picking" not in repr(view)] == []
    assert calls.api.fetch_queue(vhost, TAP).exclusive


def test_leftover_tap_exchange_is_listed_and_can_be_removed(broker, vhost, amqp):
    channel = declare_orders(amqp.channel())
    channel.exchange_declare(TAP, "fanout", auto_delete=True, internal=True)
    channel.exchange_bind(TAP, "orders", "order.*")
    registered = register_test_broker(broker)
    (left,) = (one for one in fetch_own_objects(registered).objects if one.vhost == vhost)
    assert (left.kind, left.name, left.is_in_use) == ("exchange", TAP, False)
    assert left.problem.startswith("Remove it")
    exported = broker.api("GET", f"definitions/{vhost}")
    assert TAP in str(exported)
    assert TAP not in repr(read_definitions(exported, vhost))

    url = f"/api/v1/brokers/{registered.pk}/operations/exchange.delete"
    client = signed_in(make_user("root", Role.ADMINISTRATOR))
    assert client.post(url, {"vhost": vhost, "name": TAP}, content_type="application/json").status_code == 200
    assert not list_leftovers(broker, vhost)
    assert publish(channel, "orders", "order.new") == "confirmed"
