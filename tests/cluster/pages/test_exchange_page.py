"""The page of one exchange, on a real broker."""

import pika
import pytest

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def shop(any_broker: TestBroker, amqp: pika.BlockingConnection) -> Broker:
    channel = amqp.channel()
    channel.exchange_declare("orders", "topic", durable=True, arguments={"alternate-exchange": "unrouted"})
    channel.queue_declare("mails", durable=True)
    channel.queue_bind("mails", "orders", "paid.#", {"region": "eu"})
    channel.exchange_bind("orders", "amq.topic", "shop.#")
    return register_test_broker(any_broker, "shop")


def exchange(broker: Broker, vhost: str, name: str, role: Role = Role.ADMINISTRATOR, pattern: str = "") -> Page:
    client = signed_in(make_user(None, (role, broker, pattern)))
    return Page.open(client, f"/brokers/{broker.pk}/exchange", vhost=vhost, name=name)


def test_exchange_page_shows_bindings_and_settings(shop: Broker, vhost: str) -> None:
    page = exchange(shop, vhost, "orders", Role.VIEWER)
    assert "Destination Binding key Arguments mails paid.# region: eu" in page.text
    assert "Source Binding key Arguments amq.topic exchange shop.# none" in page.text
    assert "Type topic Features durable Policy none alternate-exchange unrouted" in page.text
    assert not page.links.keys() & {"Bind…", "Unbind…", "Delete…", "Publish message…"}
    assert "orders exchange shop.#" in page.follow("amq.topic").text


def test_unbind_deletes_only_the_selected_binding(shop: Broker, any_broker: TestBroker, vhost: str) -> None:
    question = exchange(shop, vhost, "orders").follow("Unbind…")
    assert "There is no binding" not in question.text
    any_broker.api("POST", f"bindings/{vhost}/e/orders/q/mails", {"routing_key": "paid.#"})
    page = question.press("Unbind")
    assert "mails was unbound from orders." in page.text
    assert "mails paid.# none" in page.text
    [left] = any_broker.api("GET", f"exchanges/{vhost}/orders/bindings/source")
    assert not left["arguments"]
    assert "unbound" in exchange(shop, vhost, "orders").follow("Activity").text.lower()


def test_built_in_exchanges_cannot_be_deleted(shop: Broker, vhost: str) -> None:
    offers = {"Bind…", "Delete…"}
    assert exchange(shop, vhost, "orders").links.keys() & offers == offers
    assert exchange(shop, vhost, "amq.topic").links.keys() & offers == {"Bind…"}
    default = exchange(shop, vhost, "")
    assert "(default exchange) direct" in default.text
    assert not default.links.keys() & offers


def test_missing_exchange_returns_404(shop: Broker, vhost: str) -> None:
    page = exchange(shop, vhost, "refunds")
    assert page.status == 404
    assert "This exchange does not exist." in page.text
    assert "Delete…" not in page.links


def test_broker_error_details_are_hidden_from_vhost_users() -> None:
    with misbehaving_server(respond_with({"error": "not_authorized"}, 401)) as server:
        broker = make_broker("shop", management_url=server.url)
        assert f"127.0.0.1:{server.port}" in exchange(broker, "eu", "orders").text
        limited = exchange(broker, "eu", "orders", pattern="eu").text
    assert "The request to shop failed." in limited
    assert "127.0.0.1" not in limited
