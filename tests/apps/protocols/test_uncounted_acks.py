"""RabbitMQ counts no acks for AMQP 1.0 and MQTT consumers. A replay with no options must finish anyway."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import urlsplit

import pika
import pytest

from dashboard.accounts.models import Role
from tests.messages.replays.test_retry_routes import run_replay
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.outcomes import expire_numbers
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.version(number="4.3"), pytest.mark.django_db(transaction=True)]
# More than a replay sends before it has seen any ack.
COUNT = 1200


@pytest.fixture
def shop(node):
    with closing(Shop(node, node.make_vhost(), "quorum")) as made:
        yield made


def replay_while_receiving(shop, receive_all, **target):
    api = make_api_client(make_user("maya", Role.ADMINISTRATOR))
    with ThreadPoolExecutor(1) as pool:
        received = pool.submit(receive_all)
        wait_until(lambda: shop.broker.api("GET", f"consumers/{shop.vhost}"), 30, "the consumer is listed")
        job = run_replay(api, register_test_broker(shop.broker), shop.vhost, **target)
        assert job.detail == f"{COUNT:,} sent."
        assert sorted(map(int, received.result())) == list(range(COUNT))


def test_replay_to_an_amqp10_consumer_finishes(clients, shop):
    expire_numbers(shop, COUNT)

    def receive_all():
        connection = clients.BlockingConnection(
            f"amqp://127.0.0.1:{urlsplit(shop.broker.amqp).port}",
            user=shop.broker.username,
            password=shop.broker.password,
            virtual_host=f"vhost:{shop.vhost}",
            allowed_mechs="PLAIN",
        )
        with closing(connection):
            receiver = connection.create_receiver("/queues/work", credit=50)
            bodies = []
            for _ in range(COUNT):
                # The body is valid only while its message exists.
                message = receiver.receive(scale_timeout(40))
                bodies.append(bytes(message.body))
                receiver.accept()
        return bodies

    replay_while_receiving(shop, receive_all)


def test_replay_to_an_mqtt_consumer_finishes(clients, ports, shop, monkeypatch):
    monkeypatch.setattr(clients, "_TIMEOUT_S", scale_timeout(40))
    channel = shop.connection.channel()
    for number in range(COUNT):
        channel.basic_publish("", "dead", b"%d" % number, pika.BasicProperties(delivery_mode=2))
    shop.wait("dead", COUNT)
    with closing(clients.MqttClient(shop.broker, shop.vhost, ports["mqtt"])) as client:
        replay_while_receiving(
            shop,
            lambda: [client.receive()["body", ""] for _ in range(COUNT)],
            to_exchange="amq.topic",
            key="orders.created",
        )
