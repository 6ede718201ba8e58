"""Fixtures for a dead-letter queue on a real broker that Warren monitors."""

import json
import secrets
from collections.abc import Iterator

import msgspec
import pika
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker, BrokerObject
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

ERRORS = ("ProviderTimeout: no answer for order {}", "CardRefused: card {} is not valid")


def register_queue(broker: Broker, vhost: str, name: str, queue_type: str = "classic", *, dead: bool = True) -> None:
    """Record a queue as the collector would, as a dead-letter queue if `dead` is true."""
    messages = {"dead_letters_of": ("work",), "dead_letter_sources": 1} if dead else {}
    BrokerObject.objects.create(
        broker=broker,
        kind=Kind.QUEUE.value,
        slot=secrets.randbelow(1 << 30),
        vhost=vhost,
        name=name,
        detail=msgspec.json.encode(QueueDetail(type=queue_type, **messages)),
        revision=1,
        first_seen_ms=1,
    )


def build_failed_properties(number: int) -> pika.BasicProperties:
    """Return the properties of a failed message. Two out of three messages get the first error."""
    error = ERRORS[number % 3 == 2].format(number)
    return pika.BasicProperties(
        delivery_mode=2,
        content_type="application/json",
        message_id=f"m-{number}",
        headers={"x-exception-message": error, "attempt": 3},
    )


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    """A queue `dead` with 9 messages that failed for two different reasons."""
    made = Shop(any_broker, vhost)
    made.dead_letter(
        [json.dumps({"order": number, "note": "<b>&"}).encode() for number in range(9)], build_failed_properties
    )
    yield made
    made.close()


@pytest.fixture
def here(any_broker: TestBroker, vhost: str, transactional_db: None) -> Broker:
    """The broker, registered in Warren."""
    broker = register_test_broker(any_broker, "shop")
    register_queue(broker, vhost, "dead")
    return broker
