"""A broker with the event and log exchanges, and helpers for acting as its users."""

from contextlib import contextmanager

import pika
import pytest

from brokers.access.usage import store
from brokers.access.usage.listener import ListenerThreads
from brokers.access.usage.models import CoveredPeriod, UsageState
from brokers.access.usage.operations import UsageSource
from brokers.core.clock import DAY_MS, now_ms
from tests.support.rabbitmq.own_broker import run_own_broker


@pytest.fixture(scope="module")
def event_broker(tmp_path_factory):
    config = "log.exchange = true\nlog.exchange.level = warning"
    folder = tmp_path_factory.mktemp("events") / "node"
    with run_own_broker("4.2", folder, config=config, plugins=["rabbitmq_event_exchange"]) as broker:
        yield broker


@contextmanager
def listen_in_background():
    """Run the enabled event listeners during the `with` block."""
    listeners = ListenerThreads()
    listeners.start_due_listeners()
    try:
        yield
    finally:
        listeners.stop(30)


def add_user(broker, vhost, name, pattern=".*"):
    """Create a user whose name starts with the vhost's, and return the name."""
    user = f"{vhost}-{name}"
    broker.api("PUT", f"users/{user}", {"password": "secret", "tags": ""})
    broker.api("PUT", f"permissions/{vhost}/{user}", dict.fromkeys(("configure", "write", "read"), pattern))
    return user


def connect_as(broker, vhost, user, name, password="secret", **properties):
    parameters = pika.URLParameters(broker.amqp)
    parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, password)
    parameters.client_properties = {"connection_name": name, **properties}
    return pika.BlockingConnection(parameters)


def observe(broker, *keys, at_ms=None, rate=0):
    """Store each key as observed once."""
    UsageState.objects.get_or_create(broker=broker)
    batch = store.ActivityBatch()
    for key in keys:
        batch.add(key, at_ms or now_ms(), count=1, rate=rate)
    store.save_batch(broker.pk, batch)


def cover(broker, days, sources=tuple(UsageSource)):
    """Replace the coverage: the sources have worked for the last days."""
    CoveredPeriod.objects.filter(broker=broker).delete()
    for source in sources:
        CoveredPeriod.objects.create(broker=broker, source=source, from_ms=now_ms() - days * DAY_MS, to_ms=now_ms())
