"""A real client gets a replayed message as it first did, apart from what a user has accepted."""

import re
import subprocess
import uuid
from contextlib import closing

import pytest

from brokers.messages.ledger.spec import Target
from brokers.messages.models import load_queue_protocol
from tests.apps.builds import prepare_program
from tests.apps.deliveries import find_differences
from tests.messages.auto_scans.site import poll_now
from tests.support.installs.downloads import UnavailableError, skip_unavailable
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.slow, pytest.mark.version(number="4.3"), pytest.mark.django_db(transaction=True)]
COUNT = 10
# Warren's headers, and RabbitMQ's record of a message's route, dead-lettering and deliveries.
ADDED = re.compile(r"x-(warren-.*|exchange|routing-key|opt-deaths|(first|last)-death-\w+|(delivery|acquired)-count)")
TARGET = Target("own_queue", keep_routing_key=True)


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


def replay_and_compare(client, shop, broker, deliveries):
    """Return the names of the parts that differ. Dead-lettering removes the TTL."""
    poll_now(broker.pk)
    assert replay(broker, shop.vhost, target=TARGET).counts["sent"] == COUNT
    differences = (find_differences(first, client.receive()) for first in deliveries)
    return {name or part for found in differences for part, name in found if not ADDED.fullmatch(name)}


def test_mqtt_messages_stay_until_their_differences_are_accepted(clients, node, ports, shop):
    with closing(clients.MqttClient(node, shop.vhost, ports["mqtt"])) as client:
        deliveries = reject_messages(client, shop)
        broker = register_test_broker(node)
        assert replay(broker, shop.vhost, target=TARGET).counts["held"] == COUNT
        load_queue_protocol(broker.pk, shop.vhost, "dead").save_changes(accepts_differences=True)
        accepted = {"PayloadFormatIndicator", "UserProperty", "tag"}
        assert replay_and_compare(client, shop, broker, deliveries) == {"MessageExpiryInterval", *accepted}


@pytest.mark.parametrize("destination", ["/queue/stomp-work", "/topic/order.created"])
def test_stomp_messages_stay_the_same(clients, node, ports, shop, destination):
    with closing(clients.StompClient(node, shop.vhost, ports["stomp"], destination)) as client:
        deliveries = reject_messages(client, shop)
        assert replay_and_compare(client, shop, register_test_broker(node), deliveries) == {"expiration"}


@pytest.mark.parametrize("shop", ["classic", "quorum"], indirect=True)
def test_proton_messages_stay_the_same(clients, node, shop):
    with closing(clients.Amqp10Client(node, shop.vhost, tenant=uuid.uuid4())) as client:
        deliveries = reject_messages(client, shop)
        assert replay_and_compare(client, shop, register_test_broker(node), deliveries) == {"ttl"}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("shop", ["classic", "quorum"], indirect=True)
def test_java_client_messages_stay_the_same(node, shop):
    try:
        command = prepare_program("amqp10_java")
    except UnavailableError as error:
        skip_unavailable(str(error))
    uri = f"{node.amqp.rpartition('/')[0]}/{shop.vhost}"
    with subprocess.Popen([*command, uri, str(COUNT)], stdout=subprocess.PIPE, text=True) as program:
        try:
            shop.wait("dead", COUNT, 60)
            assert replay(register_test_broker(node), shop.vhost, target=TARGET).counts["sent"] == COUNT
            deliveries = program.communicate(timeout=scale_timeout(60))[0].splitlines()
        finally:
            program.kill()
    assert "ParcelLost" in deliveries[0]
    assert deliveries[COUNT:] == deliveries[:COUNT]
