"""The page of one connection, on a real broker."""

import pika
import pytest
from pika.exceptions import ConnectionClosedByBroker

from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.connections.queries.handles import hash_connection_name
from tests.brokers.polling.conftest import Poll, register
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

# RabbitMQ reports a connection and its channels some seconds late.
pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Broker:
    found = register(any_broker)
    read(found)
    tick(found)
    return found


def wait_for_connection_url(broker: TestBroker, shop: Broker, vhost: str) -> str:
    """Wait until the broker lists the vhost's only connection, and return the URL of its page."""
    [listed] = wait_until(lambda: broker.api("GET", f"vhosts/{vhost}/connections"), 120, "the connection is listed")
    return f"/brokers/{shop.pk}/connection?id={hash_connection_name(listed['name'])[:20]}"


def wait_for_page_text(person: User, address: str, *texts: str) -> Page:
    """Return the page once it has all these texts."""
    client, seen = signed_in(person), []

    def complete() -> bool:
        seen[:] = [Page.open(client, address)]
        return all(text in seen[0].text for text in texts)

    wait_until(complete, 120, f"the page has {texts}", lambda: seen[0].text)
    return seen[0]


def test_page_shows_channels_but_hides_hosts_from_vhost_users(
    shop: Broker, any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    consuming, publishing = amqp.channel(), amqp.channel()
    consuming.queue_declare("mails", durable=True)
    consuming.basic_qos(prefetch_count=5)
    consuming.basic_consume("mails", lambda *_: None)
    publishing.confirm_delivery()
    for _ in range(3):
        publishing.basic_publish("", "mails", b"x")
    address = wait_for_connection_url(any_broker, shop, vhost)
    wait_until(
        lambda: sum(bool(one.get("message_stats")) for one in any_broker.api("GET", f"vhosts/{vhost}/channels")) == 2,
        120,
        "both channels have statistics",
    )
    page = wait_for_page_text(
        make_user("all", Role.VIEWER), address, "Consumes from mails", "3 / 5", "/s with confirms"
    )
    assert f"User {any_broker.username}" in page.text
    assert "Protocol AMQP 0-9-1, no TLS" in page.text
    assert "Heartbeat disabled" in page.text
    assert "Client library Pika Python Client Library" in page.text
    assert "Client address" in page.text
    assert "Close connection…" not in page.text
    limited = wait_for_page_text(make_user("one", (Role.VIEWER, shop, vhost)), address, "Consumes from mails")
    assert "Client address" not in limited.text
    other = Page.open(signed_in(make_user("other", (Role.VIEWER, shop, f"not-{vhost}"))), address)
    assert "Connection closed" in other.text


def test_administrator_can_close_a_connection_from_its_page(
    shop: Broker, any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    address = wait_for_connection_url(any_broker, shop, vhost)
    question = wait_for_page_text(
        make_user("root", Role.ADMINISTRATOR), address, "Close connection…", "No channels"
    ).press("Close connection…")
    assert "Close 1 connection?" in question.text
    assert "Closed " in question.press("Close 1 connection", reason="It leaks").text
    with pytest.raises(ConnectionClosedByBroker, match="It leaks"):
        amqp.process_data_events(60)
