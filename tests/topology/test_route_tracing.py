"""Tests that the topology page, the API and the command report the same routes on a real broker."""

from io import StringIO
from urllib.parse import urlencode

import pika
import pytest
from django.core.management import call_command
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection) -> Broker:
    channel = amqp.channel()
    channel.exchange_declare("orders", "topic")
    channel.queue_declare("work", durable=True, arguments={"x-dead-letter-exchange": "gone"})
    channel.queue_bind("work", "orders", "order.#")
    return make_broker(
        "shop", management_url=any_broker.management, username=any_broker.username, password=any_broker.password
    )


def test_route_is_the_same_in_every_interface(shop: Broker, vhost: str) -> None:
    asked = urlencode({"vhost": vhost, "exchange": "orders", "key": "order.paid"})
    person = make_user("viewer", Role.VIEWER)
    client = Client()
    client.force_login(person)
    page = read_html(client.get(f"/brokers/{shop.pk}/topology?{asked}&queue=work"))
    assert "Routed to 1 queue." in page
    assert "the dead-letter exchange gone does not exist" in page
    told = make_api_client(person).get(f"/brokers/{shop.pk}/route?{asked}")
    assert told["queues"] == ["work"]
    assert [(one["queue"], one["end"]) for one in told["deaths"]] == [("work", "no_exchange")]
    sources = make_api_client(person).get(f"/brokers/{shop.pk}/sources?{urlencode({'vhost': vhost, 'queue': 'work'})}")
    assert [one["routing_key"] for one in sources["sources"]] == ["order.#"]
    out = StringIO()
    call_command("route", "shop", vhost, "orders", "order.paid", stdout=out)
    assert out.getvalue().startswith("work  via orders (order.#)\n")


def test_unroutable_message_shows_the_closest_binding(shop: Broker, vhost: str) -> None:
    client = Client()
    client.force_login(make_user("viewer", Role.VIEWER))
    page = client.get(f"/brokers/{shop.pk}/topology?{urlencode({'vhost': vhost, 'exchange': 'orders', 'key': 'oder'})}")
    assert "Not routed to any queue." in read_html(page)
    assert "The first word is oder, not order." in read_html(page)
    with pytest.raises(SystemExit):
        call_command("route", "shop", vhost, "orders", "oder", stdout=StringIO())
    assert make_api_client(make_user("nobody")).status(f"/brokers/{shop.pk}/route?vhost={vhost}") == 404
