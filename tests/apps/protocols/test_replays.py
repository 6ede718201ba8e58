"""Each difference between a client's first delivery and the replayed one must be in the preview."""

import json
import re
import uuid
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from brokers.messages.ledger.spec import Target
from dashboard.accounts.models import Role
from tests.apps.builds import ROOT
from tests.apps.deliveries import fetch_preview, find_differences, is_previewed
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.scans import scan_queue
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.version(number="4.3"), pytest.mark.django_db(transaction=True)]
COUNT = 10
# The preview's changes use the names of AMQP 0-9-1.
PROPERTY_NAMES = {"ttl": "expiration", "MessageExpiryInterval": "expiration", "user-id": "user_id"}
# How a warning refers to a part, unless it uses the part's own name.
TERMS = {
    ("property", "PayloadFormatIndicator"): "payload format indicator",
    ("property", "UserProperty"): "user properties",
    ("header", "tag"): "user properties",
    ("property", "to"): "`to`",
    ("property", "creation-time"): "timestamps",
    ("header", "timestamp"): "timestamps",
    ("header", "x-region"): "application properties",
    ("footer", "x-opt-checksum"): "footer",
    ("body", ""): "data sections",
}
# RabbitMQ's record of a message's route, dead-lettering and deliveries.
BROKER_ANNOTATIONS = re.compile(r"x-(exchange|routing-key|opt-deaths|(first|last)-death-\w+|(delivery|acquired)-count)")


@pytest.fixture
def shop(node, request):
    with closing(Shop(node, node.make_vhost(), getattr(request, "param", "quorum"))) as made:
        definition = {"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}
        node.api("PUT", f"policies/{made.vhost}/clients", {"pattern": "^(mqtt|stomp)", "definition": definition})
        yield made


def reject_messages(client, shop):
    """Return the first deliveries."""
    deliveries = []
    for number in range(COUNT):
        client.send(number)
        deliveries.append(client.receive(reject=True))
    shop.wait("dead", COUNT)
    return deliveries


def replay_and_compare(client, shop, protocol):
    """Return the differences that are neither in the preview's changes nor in its warning about the protocol."""
    deliveries = reject_messages(client, shop)
    broker = register_test_broker(shop.broker)
    wait_until(
        lambda: any(queue.get("consumers") for queue in shop.broker.api("GET", f"queues/{shop.vhost}")),
        30,
        "the statistics include the consumer",
    )
    preview = fetch_preview(client_of(make_user("maya", Role.ADMINISTRATOR)), scan_queue(broker, shop.vhost, "dead"))
    warning = " ".join(text for text in preview["warnings"] if protocol in text).lower()
    replay(broker, shop.vhost, target=Target("own_queue", keep_routing_key=True))
    missing = {}
    for first in deliveries:
        for (part, name), values in find_differences(first, client.receive()).items():
            term = "annotations" if part == "annotation" else TERMS.get((part, name), name or part)
            is_named = re.search(rf"(?<![\w-]){re.escape(term)}(?![\w-])", warning)
            if not is_named and not is_previewed(preview, (part, PROPERTY_NAMES.get(name, name)), *values):
                missing[part, name] = values
    return missing


def test_mqtt_differences_are_previewed(clients, node, ports, shop):
    with closing(clients.MqttClient(node, shop.vhost, ports["mqtt"])) as client:
        assert replay_and_compare(client, shop, "MQTT") == {}


@pytest.mark.parametrize("destination", ["/queue/stomp-work", "/topic/order.created"])
def test_stomp_differences_are_previewed(clients, node, ports, shop, destination):
    with closing(clients.StompClient(node, shop.vhost, ports["stomp"], destination)) as client:
        assert replay_and_compare(client, shop, "STOMP") == {}


def test_amqp_1_0_differences_are_previewed(clients, node, shop):
    with closing(clients.Amqp10Client(node, shop.vhost)) as client:
        assert replay_and_compare(client, shop, "AMQP 1.0") == {}


@pytest.mark.parametrize("shop", ["classic", "quorum"], indirect=True)
def test_shovel_from_the_guide_keeps_amqp_1_0_fields(clients, node, shop):
    guide = (ROOT / "docs/guides/messages/amqp-1-0.md").read_text()
    definition = re.search(r"```json(.*?)```", guide, re.DOTALL)[1]
    login = f"{node.username}:{node.password}@127.0.0.1:{urlsplit(node.amqp).port}"
    for example, value in {"USER:PASSWORD@localhost:5672": login, "VHOST": shop.vhost, "work.dlq": "dead"}.items():
        assert example in definition
        definition = definition.replace(example, value)
    with closing(clients.Amqp10Client(node, shop.vhost, tenant=uuid.uuid4())) as client:
        deliveries = reject_messages(client, shop)
        node.api("PUT", f"parameters/shovel/{shop.vhost}/move-back", {"value": json.loads(definition)})
        for first in deliveries:
            differences = find_differences(first, client.receive())
            # Dead-lettering removes the TTL.
            assert [key for key in differences if not BROKER_ANNOTATIONS.fullmatch(key[1])] == [("property", "ttl")]
        wait_until(lambda: not node.api("GET", f"parameters/shovel/{shop.vhost}"), 30, "the shovel deletes itself")
    assert [shop.count("dead"), shop.count("work")] == [0, 0]
