"""Brokers with separate monitoring and management users."""

import secrets
from collections.abc import Callable, Iterator

import pytest

from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from tests.support.rabbitmq.brokers import TestBroker


@pytest.fixture
def with_two_users(broker: TestBroker, watcher: tuple[str, str]) -> Iterator[Callable[[str], Broker]]:
    """Add the broker with the monitoring user `watcher` and a new management user with a tag and no permissions."""
    name = f"manage-{secrets.token_hex(5)}"

    def add(tag: str) -> Broker:
        broker.api("PUT", f"users/{name}", {"password": "secret", "tags": tag})
        return services.add_broker(
            BrokerInput(
                name="shop",
                management_url=broker.management,
                username=watcher[0],
                password=watcher[1],
                acting_username=name,
                acting_password="secret",
            )
        )

    yield add
    broker.delete_user(name)


@pytest.fixture
def new_vhost(broker: TestBroker) -> Iterator[str]:
    """The name of a vhost that does not exist yet. It is deleted afterwards."""
    name = f"new-{secrets.token_hex(5)}"
    yield name
    broker.delete_vhost(name)
