"""The topology graph connects consumers to their queues, with or without a channel."""

import importlib
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.client import Management
from brokers.topology.clients import fetch_clients
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
# RabbitMQ lists no consumer for MQTT QoS 0, and no connection name for an AMQP 1.0 consumer.
PROTOCOLS = ("amqp091", "mqtt-qos1", "stomp", "stream")


@pytest.mark.usefixtures("clients")
def test_consumer_of_each_protocol_has_its_queue(node, ports):
    traffic = importlib.import_module("tests.apps.protocols.traffic")
    ports = ports | {"stream": urlsplit(str(node.nodes[0]["stream"])).port}
    vhost = node.make_vhost()
    consumers = []
    with node.connect(vhost) as connection:
        channel = connection.channel()
        channel.queue_declare("up", durable=True, arguments={"x-queue-type": "stream"})
        channel.queue_bind("up", "amq.topic", "up")
        for protocol in PROTOCOLS:
            node.api("PUT", f"users/{protocol}", {"password": "secret", "tags": ""})
            node.api("PUT", f"permissions/{vhost}/{protocol}", dict.fromkeys(("configure", "write", "read"), ".*"))
            port = ports.get(protocol.partition("-")[0], urlsplit(node.amqp).port)
            consumers.append(consumer := traffic.Client(protocol, protocol, "secret", vhost, port))
            if "mqtt" not in protocol:
                kind = "stream" if protocol == "stream" else "classic"
                channel.queue_declare(consumer.queue, durable=True, arguments={"x-queue-type": kind})
    api = Management(Endpoint(node.management, node.username, node.password))

    def list_edges():
        return sorted([*client.queues] for client in fetch_clients(api) if client.queues)

    expected = sorted([consumer.queue] for consumer in consumers)
    with ThreadPoolExecutor(len(consumers)) as pool:
        running = [pool.submit(consumer.run) for consumer in consumers]
        try:
            wait_until(lambda: list_edges() == expected, 30, "each client has its queue", lambda: str(list_edges()))
        finally:
            for consumer in consumers:
                consumer.stopped.set()
    for client in running:
        client.result()
