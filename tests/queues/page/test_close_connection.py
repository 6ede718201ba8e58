"""Closing a consumer's connection from the queue page."""

from urllib.parse import urlencode

import pika
import pytest
from django.test import Client
from pika.exceptions import ConnectionClosedByBroker

from brokers.rabbitmq.connections.close import close_connection
from brokers.rabbitmq.errors import ForbiddenError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker
from dashboard.accounts.grant_labels import describe_grant
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.connections.queries.handles import hash_connection_name
from tests.brokers.polling.conftest import Poll, register
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)


def operator(broker: Broker, vhost: str = "", *, may_close: bool) -> Client:
    user = make_user(f"operator-{may_close}")
    grant = Grant.objects.create(user=user, role=Role.OPERATOR, broker=broker, vhost_pattern=vhost, may_close=may_close)
    assert ("(can close connections)" in describe_grant(grant)) is may_close
    client = Client()
    client.force_login(user)
    return client


def wait_for_consumer_connection(broker: Broker, vhost: str, queue: str) -> str:
    """Wait until the broker reports the queue's consumer, and return its connection name."""
    clients = get_http_clients(broker)
    api = Management(clients.endpoint, client=clients.management)
    found: list[str] = []

    def told() -> bool:
        found[:] = [one.channel.connection_name or "" for one in api.fetch_queue(vhost, queue).consumer_details or ()]
        return bool(found) and found != [""]

    wait_until(told, 90, "the broker tells of the consumer")
    return found[0]


@pytest.mark.slow
def test_closing_a_connection_requires_the_close_permission(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, read: Poll, tick: Poll
) -> None:
    channel = amqp.channel()
    channel.queue_declare("mails")
    channel.basic_publish("", "mails", b"x")
    channel.basic_consume("mails", lambda *_: None)
    shop = register(broker)
    read(shop)
    tick(shop)
    place = f"/brokers/{shop.pk}/queue/close-connection?{urlencode({'vhost': vhost, 'name': 'mails'})}"
    name = wait_for_consumer_connection(shop, vhost, "mails")
    given = {"connection": hash_connection_name(name)}
    assert operator(shop, may_close=False).post(place, given).status_code == 403
    amqp.process_data_events()
    # A user limited to one vhost sees no hosts, but can still close the connection.
    client = operator(shop, vhost, may_close=True)
    asked = read_html(client.get(place.replace("close-connection", "asked")))
    assert f"connection={given['connection']}" in asked
    dialog = read_html(client.get(f"{place}&{urlencode(given)}"))
    assert f'value="{given["connection"]}"' in dialog
    assert "127.0.0.1" not in asked + dialog
    assert "This connection is already closed." in read_html(client.post(place, {"connection": name}, follow=True))
    answer = read_html(client.post(place, given, follow=True))
    assert "Closed the connection." in answer
    assert "127.0.0.1" not in answer
    with pytest.raises(ConnectionClosedByBroker, match="Closed in Warren by operator-True"):
        amqp.process_data_events(60)
    assert "This connection is already closed." in read_html(client.post(place, given, follow=True))
    entries = AuditEntry.objects.filter(action="connection.close").order_by("pk")
    assert [entry.outcome for entry in entries] == ["refused", "refused", "done", "refused"]


def test_error_names_the_tag_needed_to_close_connections(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    amqp.channel().basic_consume(amqp.channel().queue_declare("mails").method.queue, lambda *_: None)
    user, password = broker.make_monitoring_user()
    try:
        shop = register(TestBroker(**{**vars(broker), "username": user, "password": password}))
        client = get_http_clients(shop).management
        with pytest.raises(ForbiddenError) as refused:
            close_connection(client, wait_for_consumer_connection(register(broker, "whole"), vhost, "mails"), "a test")
        assert refused.value.remedy.endswith(
            f"current tags to this command and run it: rabbitmqctl set_user_tags {user} administrator"
        )
    finally:
        broker.api("DELETE", f"users/{user}")
