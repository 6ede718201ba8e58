"""Closing a consumer's connection from the page of its queue."""

from __future__ import annotations

from urllib.parse import urlencode

import pika
import pytest
from django.test import Client
from pika.exceptions import ConnectionClosedByBroker

from brokers.rabbitmq.connection_close import close_connection
from brokers.rabbitmq.errors import ForbiddenError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import http_clients
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.accounts.words import grant_words
from dashboard.queries.connections.handles import handle_of
from tests.collect.conftest import Tick, register
from tests.support.brokers import TestBroker
from tests.support.builders import make_user
from tests.support.collected import wait_until

pytestmark = pytest.mark.django_db(transaction=True)


def operator(broker: Broker, vhost: str = "", *, may_close: bool) -> Client:
    user = make_user(f"operator-{may_close}")
    grant = Grant.objects.create(user=user, role=Role.OPERATOR, broker=broker, vhost_pattern=vhost, may_close=may_close)
    assert ("(can close connections)" in grant_words(grant)) is may_close
    client = Client()
    client.force_login(user)
    return client


def name_of(broker: Broker, vhost: str, queue: str) -> str:
    """Return the name of the connection of a queue's consumer, once the broker tells it."""
    clients = http_clients(broker)
    api = Management(clients.endpoint, client=clients.management)
    found: list[str] = []

    def told() -> bool:
        found[:] = [one.channel.connection_name or "" for one in api.queue(vhost, queue).consumer_details or ()]
        return bool(found) and found != [""]

    wait_until(told, 90, "the broker tells of the consumer")
    return found[0]


def test_it_closes_the_connection_for_who_may(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, read: Tick, tick: Tick
) -> None:
    channel = amqp.channel()
    channel.queue_declare("mails")
    channel.basic_publish("", "mails", b"x")
    channel.basic_consume("mails", lambda *_: None)
    shop = register(broker)
    read(shop)
    tick(shop)
    place = f"/brokers/{shop.pk}/queue/close-connection?{urlencode({'vhost': vhost, 'name': 'mails'})}"
    name = name_of(shop, vhost, "mails")
    given = {"connection": handle_of(name)}
    assert operator(shop, may_close=False).post(place, given).status_code == 403
    amqp.process_data_events()
    # Who sees one vhost alone is told no hosts, and closes it all the same.
    client = operator(shop, vhost, may_close=True)
    asked = client.get(place.replace("close-connection", "asked")).content.decode()
    assert f"connection={given['connection']}" in asked
    dialog = client.get(f"{place}&{urlencode(given)}").content.decode()
    assert f'value="{given["connection"]}"' in dialog
    assert "127.0.0.1" not in asked + dialog
    assert (
        "This connection is already closed." in client.post(place, {"connection": name}, follow=True).content.decode()
    )
    answer = client.post(place, given, follow=True).content.decode()
    assert "Closed the connection." in answer
    assert "127.0.0.1" not in answer
    with pytest.raises(ConnectionClosedByBroker, match="Closed in Warren by operator-True"):
        amqp.process_data_events(60)
    assert "This connection is already closed." in client.post(place, given, follow=True).content.decode()
    entries = AuditEntry.objects.filter(action="connection.close").order_by("pk")
    assert [entry.outcome for entry in entries] == ["refused", "refused", "done", "refused"]


def test_it_says_which_tag_is_missing(broker: TestBroker, vhost: str, amqp: pika.BlockingConnection) -> None:
    amqp.channel().basic_consume(amqp.channel().queue_declare("mails").method.queue, lambda *_: None)
    user, password = broker.make_watcher()
    try:
        shop = register(TestBroker(**{**vars(broker), "username": user, "password": password}))
        client = http_clients(shop).management
        with pytest.raises(ForbiddenError) as refused:
            close_connection(client, name_of(register(broker, "whole"), vhost, "mails"), "a test")
        assert refused.value.remedy == (
            f"Give the user the administrator tag: rabbitmqctl set_user_tags {user} administrator"
        )
    finally:
        broker.api("DELETE", f"users/{user}")
