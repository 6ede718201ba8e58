"""Objects and clients that work on RabbitMQ 3.13, some of which 4.3 rejects or ignores."""

from typing import Any
from unittest.mock import patch

import pika

from tests.support.rabbitmq.brokers import TestBroker

QUEUES: dict[str, dict[str, Any]] = {
    "plain": {},
    "mirrored": {},
    "transient": {"durable": False},
    "celeryev.4f1c": {"durable": False, "auto_delete": True},
    "lazy": {"arguments": {"x-queue-mode": "lazy"}},
    "version-1": {"arguments": {"x-queue-version": 1}},
    "version-2": {"arguments": {"x-queue-version": 2}},
    "located": {"arguments": {"x-queue-master-locator": "min-masters"}},
    "timeout": {"arguments": {"x-consumer-timeout": 600_000}},
    "quorum": {"arguments": {"x-queue-type": "quorum"}},
    "quorum-limited": {"arguments": {"x-queue-type": "quorum", "x-delivery-limit": 5, "x-consumer-timeout": 600_000}},
}
POLICIES: dict[str, dict[str, Any]] = {
    "mirrored": {"ha-mode": "all", "ha-sync-mode": "automatic"},
    "lazy": {"queue-mode": "lazy"},
    "located": {"queue-master-locator": "min-masters"},
    "version-1": {"queue-version": 1},
    "plain": {"max-length": 1000},
}
BINDING_KEYS = ("#.eu.#", "#.eu.#.paid.#")
CLIENTS = ("default", "small-frame", "global-prefetch", "consumer-timeout")


def declare_objects(broker: TestBroker, vhost: str) -> None:
    for name, definition in POLICIES.items():
        policy = {"pattern": f"^{name}$", "apply-to": "queues", "definition": definition}
        broker.api("PUT", f"policies/{vhost}/{name}", policy)
    for name, queue in QUEUES.items():
        broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True, **queue})
    for key in BINDING_KEYS:
        broker.api("POST", f"bindings/{vhost}/e/amq.topic/q/plain", {"routing_key": key})


def connect_client(broker: TestBroker, vhost: str, name: str) -> pika.BlockingConnection:
    """Connect one of the `CLIENTS`, and consume from the queue `plain`."""
    parameters = pika.URLParameters(broker.amqp)
    parameters.virtual_host, parameters.client_properties = vhost, {"connection_name": name}
    # pika now refuses the frame size that older clients ask for.
    with patch.object(pika.spec, "FRAME_MIN_SIZE", 4096):
        if name == "small-frame":
            parameters.frame_max = 4096
        connection = pika.BlockingConnection(parameters)
    try:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=7, global_qos=name == "global-prefetch")
        arguments = {"x-consumer-timeout": 600_000} if name == "consumer-timeout" else None
        channel.basic_consume("plain", lambda *_: None, arguments=arguments)
    except pika.exceptions.AMQPChannelError:
        connection.close()
        raise
    return connection
