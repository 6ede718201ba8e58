"""Provides a vhost for the flow probe and load test benchmarks."""

from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.support.isolation import working_folder
from brokers.rabbitmq.amqp.address import Address, build_address_from_url
from brokers.rabbitmq.endpoint import Endpoint
from tests.support.rabbitmq.brokers import TestBroker, get_test_broker, list_broker_versions


@contextmanager
def temporary_vhost() -> Iterator[tuple[TestBroker, Endpoint, Address]]:
    """Create a vhost on the newest test broker, and delete it afterward."""
    with working_folder("warren-probe-"):
        broker = get_test_broker(list_broker_versions()[-1])
        endpoint, vhost = Endpoint(broker.management, broker.username, broker.password), broker.make_vhost("bench")
        print(f"RabbitMQ {broker.version}")
        try:
            yield broker, endpoint, build_address_from_url(endpoint, broker.amqp, vhost)
        finally:
            broker.delete_vhost(vhost)
