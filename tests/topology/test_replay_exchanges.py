"""Tests that the exchanges that replays leave behind change none of Warren's conclusions."""

from dataclasses import replace
from typing import Any

import pytest

from brokers.access.suggestions.vhost_objects import read_vhost_objects
from brokers.rabbitmq.definitions.comparison import Target, compare_definitions
from brokers.rabbitmq.definitions.export import export_definitions
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from brokers.topology.existing_retries import find_existing_retry_setups
from brokers.topology.inflow import find_inbound_routes
from brokers.topology.reading import fetch_topology
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = pytest.mark.django_db

QUEUES = {
    "orders": {"x-dead-letter-exchange": "amq.topic"},
    "wait": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders", "x-message-ttl": 1000},
    "failed": {},
    "unrelated": {},
}


def draw_conclusions(broker: Broker, vhost: str) -> dict[str, Any]:
    topology = fetch_topology(broker, vhost)
    return {
        "routes": topology.dead_letter_routes,
        "retries": find_existing_retry_setups(topology),
        "inflow": [find_inbound_routes(topology, name) for name in QUEUES],
        "suggestions": replace(read_vhost_objects(broker, vhost, 0)[vhost], counted_since_ms=0),
        "definitions": export_definitions(get_management_user_client(broker), vhost),
    }


def test_replay_exchanges_are_only_used_for_routing(any_broker: TestBroker, vhost: str) -> None:
    here = register_test_broker(any_broker)
    for name, arguments in QUEUES.items():
        any_broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True, "arguments": arguments})
    for route, key in {"amq.direct/q/orders": "a", "amq.topic/q/failed": "a", "amq.topic/q/unrelated": "b"}.items():
        any_broker.api("POST", f"bindings/{vhost}/e/{route}", {"routing_key": key})
    before = draw_conclusions(here, vhost)

    for name in QUEUES:
        settings = {"type": "fanout", "durable": True, "auto_delete": True}
        any_broker.api("PUT", f"exchanges/{vhost}/warren.replay.{name}", settings)
        any_broker.api("POST", f"bindings/{vhost}/e/warren.replay.{name}/q/{name}", {"routing_key": ""})

    assert draw_conclusions(here, vhost) == before
    exported = any_broker.api("GET", f"definitions/{vhost}")
    assert compare_definitions(exported, Target(before["definitions"], vhost)).differences == []
    assert fetch_topology(here, vhost).router.find_destination_queues("warren.replay.orders", "z") == {"orders"}
