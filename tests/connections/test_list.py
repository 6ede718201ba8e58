"""The connection list on a real broker: searching, grouping, closing and permissions."""

from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

import pika
import pytest
from django.test import Client
from pika.exceptions import ConnectionClosedByBroker

from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Grant, Role
from tests.brokers.polling.conftest import Poll, register
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, read_html

pytestmark = pytest.mark.django_db(transaction=True)
Connect = Callable[[str], pika.BlockingConnection]


@pytest.fixture
def connect(any_broker: TestBroker, vhost: str) -> Iterator[Connect]:
    """Return a function that opens a connection with the given client name."""
    opened = []

    def one(name: str) -> pika.BlockingConnection:
        place = urlsplit(any_broker.amqp)
        connection = pika.BlockingConnection(
            pika.ConnectionParameters(
                place.hostname,
                place.port,
                vhost,
                pika.PlainCredentials(any_broker.username, any_broker.password),
                heartbeat=0,
                client_properties={"connection_name": name},
            )
        )
        opened.append(connection)
        return connection

    yield one
    for connection in opened:
        if connection.is_open:
            connection.close()


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Broker:
    found = register(any_broker)
    read(found)
    tick(found)
    return found


@pytest.mark.slow
def test_client_holding_the_most_messages_can_be_closed(shop: Broker, vhost: str, connect: Connect) -> None:
    holder = connect("stuck-worker")
    channel = holder.channel()
    channel.queue_declare("mails")
    for _ in range(20):
        channel.basic_publish("", "mails", b"x")
    channel.basic_qos(prefetch_count=20)
    channel.basic_consume("mails", lambda *_: None)
    others = [connect("order-api") for _ in range(2)]
    admin = make_user("root", Role.ADMINISTRATOR)
    api, client = make_api_client(admin), Client()
    client.force_login(admin)
    path = f"/brokers/{shop.pk}/connections?vhost={vhost}"

    def told() -> bool:
        holder.process_data_events()
        found = api.get(f"{path}&sort=unacked&order=desc")["items"]
        return len(found) == 3 and (found[0]["client"], found[0]["unacked"]) == ("stuck-worker", 20)

    wait_until(told, 120, "the broker tells what the client holds")
    grouped = api.get(f"{path}&group=client&name=ORDER")["items"]
    assert [(one["client"], one["connections"]) for one in grouped] == [("order-api", 2)]
    channels = api.get(f"/brokers/{shop.pk}/channels?vhost={vhost}&full=true")["items"]
    assert [(one["client"], one["number"], one["consumers"], one["unacked"]) for one in channels] == [
        ("stuck-worker", 1, 1, 20)
    ]
    listed = Page.open(client, f"/brokers/{shop.pk}/channels", vhost=vhost)
    assert "stuck-worker Channel 1" in listed.text
    assert "20 / 20" in listed.text
    key = f"c.{shop.pk}.{api.get(f'{path}&full=true')['items'][0]['id']}"
    assert f'name="row" value="{key}" aria-label="Close stuck-worker"' in read_html(client.get(path))
    asked = {"operation": "connection.close", "row": key}
    question = Page(client.post(path.replace("?", "/chosen?"), asked))
    assert "Close 1 connection?" in question.text
    assert "stuck-worker" in question.text
    assert "Closed " in question.press("Close 1 connection", reason="holds all mails").text
    with pytest.raises(ConnectionClosedByBroker, match="holds all mails"):
        holder.process_data_events(60)
    assert all(one.is_open for one in others)
    assert AuditEntry.objects.get(action="connection.close").outcome == "done"


@pytest.mark.slow
def test_vhost_user_sees_connections_without_hosts(shop: Broker, vhost: str, connect: Connect) -> None:
    connect("order-api").channel()
    person = make_user("limited")
    grant = Grant.objects.create(user=person, role=Role.OPERATOR, broker=shop, vhost_pattern=vhost)
    api, client = make_api_client(person), Client()
    client.force_login(person)
    path, channels = f"/brokers/{shop.pk}/connections", f"/brokers/{shop.pk}/channels"
    wait_until(lambda: api.get(channels)["total"] == 1, 60, "the broker lists the channel")
    for url in (path, channels):
        page = read_html(client.get(url))
        assert "order-api" in page
        assert "127.0.0.1" not in page
        assert "Close…" not in page
    grant.vhost_pattern = "another"
    grant.save()
    assert api.get(path)["total"] == api.get(channels)["total"] == 0


def test_connections_are_unavailable_if_the_broker_is_unreachable() -> None:
    broker = make_broker("away")
    client = Client()
    client.force_login(make_user("looks", Role.VIEWER))
    page = read_html(client.get(f"/brokers/{broker.pk}/connections"))
    assert "Connections unavailable" in page
    assert "Nothing to show" not in page
    limited = Client()
    limited.force_login(make_user("limited", (Role.VIEWER, broker, "one")))
    assert "127.0.0.1" not in read_html(limited.get(f"/brokers/{broker.pk}/connections"))
