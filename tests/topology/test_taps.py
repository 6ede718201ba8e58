"""Whatever reads routes from a broker sees the same ones with and without a live tap."""

from __future__ import annotations

import pytest

from brokers.access.definitions import fetch_users_and_permissions
from brokers.access.suggestions.vhost_objects import read_vhost_objects
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.cascade import find_cascading_deletions
from brokers.rabbitmq.operations.operation import Step
from brokers.registry.connections import get_management_user_client
from brokers.topology.reading import fetch_topology
from dashboard.operations.queries.queue_counter import QueueCounter
from dashboard.operations.queries.side_effects import find_side_effects
from tests.support.messages.dead_letters import register_test_broker

pytestmark = pytest.mark.django_db

TAP = "warren.tap.0123abcd"


def test_tap_is_visible_only_by_name(broker, vhost, amqp):
    channel = amqp.channel()
    channel.exchange_declare("orders", "topic", durable=True)
    channel.queue_declare("picking", durable=True)
    channel.queue_declare(TAP, exclusive=True, arguments={"x-queue-type": "classic", "x-dead-letter-exchange": TAP})
    channel.exchange_declare(TAP, "fanout", auto_delete=True, internal=True)
    channel.queue_bind(TAP, TAP)
    channel.exchange_bind(TAP, "orders", "order.*")
    channel.queue_bind("picking", "orders", "order.*")
    registered = register_test_broker(broker)
    calls = OperationCalls(get_management_user_client(registered))
    exchange = {"vhost": vhost, "name": "orders"}
    topology = fetch_topology(registered, vhost)

    views = {
        "queues": calls.api.list_queues(vhost),
        "topology": (topology.queues, topology.exchanges, topology.bindings),
        "exchange bindings": calls.api.list_exchange_bindings(vhost, "orders"),
        "exchange page": calls.fetch_json("exchanges", vhost, "orders", "bindings", "source"),
        "undo": find_cascading_deletions(calls.fetch_json, "exchange", exchange),
        "delete preview": find_side_effects(calls, [Step("exchange.delete", exchange)]),
        "vhost delete preview": QueueCounter(registered).get_queues(vhost),
        "backup": export_definitions(calls.client, vhost),
        "suggestions": read_vhost_objects(registered, vhost, 0),
        "access": fetch_users_and_permissions(registered),
    }

    assert [name for name, view in views.items() if TAP in repr(view) or "picking" not in repr(view)] == []
    assert calls.api.fetch_queue(vhost, TAP).exclusive
    assert {one.source for one in calls.api.list_bindings_to_exchange(vhost, TAP)} == {"orders"}
