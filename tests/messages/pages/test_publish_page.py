"""Tests for the publish page: routing, validation and permissions."""

import math
from collections.abc import Iterator
from urllib.parse import urlencode

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from dashboard.accounts.rights import Permission
from dashboard.messages.queries.publish.page import describe_delivery_to_consumers
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate


def build_url(broker: Broker, vhost: str, **more: str) -> str:
    return f"/brokers/{broker.pk}/publish?{urlencode({'vhost': vhost, **more})}"


def administrator() -> Client:
    return client_of(make_user("a", Role.ADMINISTRATOR))


@pytest.fixture
def empty(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    """The shop without dead letters."""
    made = Shop(any_broker, vhost)
    yield made
    made.close()


def test_message_can_be_published_to_a_queue(here: Broker, vhost: str, empty: Shop) -> None:
    client = administrator()
    page = read_html(client.get(build_url(here, vhost, queue="dead")))
    assert "This publishes 1 message to <bdi>dead</bdi>." in page
    assert f'/brokers/{here.pk}/queue?vhost={vhost}&amp;name=dead" data-cancel>Cancel<' in page
    given = {
        "to": "queue",
        "queue": "dead",
        "body": "one\r\ntwo <b>",
        "content_type": "text/plain",
        "persistent": "1",
        "headers": '{"x-attempt": 3}',
        "message_id": "m-1",
        "priority": "4",
    }
    answer = client.post(build_url(here, vhost), given)
    page = read_html(answer)
    assert answer.status_code == 200
    assert "Published and routed." in page
    assert "one\ntwo &lt;b&gt;</textarea>" in page
    [(method, properties, body)] = empty.take("dead")
    assert (method.exchange, method.routing_key, body) == ("", "dead", b"one\ntwo <b>")
    assert (properties.content_type, properties.delivery_mode) == ("text/plain", 2)
    assert (properties.headers, properties.message_id, properties.priority) == ({"x-attempt": 3}, "m-1", 4)
    entry = AuditEntry.objects.get(action="letters.publish")
    assert (entry.outcome, entry.via, entry.vhost, entry.intent) == ("done", "page", vhost, {"key": "dead"})


def test_message_can_be_published_to_an_exchange(here: Broker, vhost: str, empty: Shop) -> None:
    client = administrator()
    page = read_html(client.get(build_url(here, vhost, exchange="orders")))
    assert "This publishes 1 message to the exchange <bdi>orders</bdi>" in page
    given = {"to": "exchange", "exchange": "orders", "key": "order.created", "body": "{}"}
    assert "Published and routed." in read_html(client.post(build_url(here, vhost), given))
    [(method, properties, _)] = empty.take("work")
    assert (method.exchange, method.routing_key, properties.delivery_mode) == ("orders", "order.created", 1)


def test_unroutable_message_is_reported(here: Broker, vhost: str, empty: Shop) -> None:
    client = administrator()
    assert "No queue with this name was found." in read_html(client.get(build_url(here, vhost, queue="no")))
    page = read_html(client.post(build_url(here, vhost), {"to": "queue", "queue": "no"}))
    assert "Not delivered. The message was not routed to any queue." in page
    answer = client.post(build_url(here, vhost), {"to": "exchange", "exchange": "no", "body": "kept"})
    assert answer.status_code == 422
    assert "Nothing was published. There is no exchange" in read_html(answer)
    assert "kept</textarea>" in read_html(answer)


def test_invalid_input_shows_field_error_and_is_preserved(here: Broker, vhost: str, empty: Shop) -> None:
    client = administrator()
    good = {"to": "queue", "queue": "dead", "body": "typed <i>"}
    for wrong, detail in (
        ({"queue": ""}, "Enter a queue name."),
        ({"queue": "é" * 200}, "Enter at most 255 bytes."),
        ({"headers": "[1]"}, "Enter a JSON object, such as"),
        ({"headers": '{"a": 1, "a": 2}'}, "line 1, column 10: duplicate key"),
        ({"headers": '{"a": }'}, "Invalid JSON at line 1, column 7: expecting value"),
        ({"headers": '{"a":' * 100_000}, "nested too deeply"),
        ({"headers": '{"a": 1' + "0" * 5000 + "}"}, "number out of range"),
        ({"headers": '{"a": NaN}'}, "NaN is not a JSON number"),
        ({"headers": '{"CC": "dead"}'}, "The CC header must be an array"),
        ({"headers": '{"a": "' + "x" * 140_000 + '"}'}, "limit of 128 KiB"),
        ({"priority": "256"}, "Enter a whole number from 0 to 255."),
        ({"timestamp": "soon"}, "Enter a time"),
        ({"expiration": "1,5"}, "1,5 is ambiguous."),
    ):
        answer = client.post(build_url(here, vhost), good | wrong)
        page = read_html(answer)
        assert (answer.status_code, page.count('aria-invalid="true"')) == (422, 1), wrong
        assert detail in page
        assert "Nothing was published. Correct the marked fields first." in page
        assert "typed &lt;i&gt;</textarea>" in page
    large = client.post(build_url(here, vhost, queue="dead"), good | {"body": "x" * 3_000_000})
    assert large.status_code == 422
    assert "This form accepts at most 2.5 MiB." in read_html(large)
    assert empty.count("dead") == 0
    assert not AuditEntry.objects.filter(action="letters.publish").exists()


def test_publish_requires_a_csrf_token(here: Broker, vhost: str, empty: Shop) -> None:
    client = Client(enforce_csrf_checks=True)
    client.force_login(make_user("a", Role.ADMINISTRATOR))
    assert client.post(build_url(here, vhost), {"to": "queue", "queue": "dead"}).status_code == 403
    assert empty.count("dead") == 0


def test_page_names_the_missing_permission(here: Broker, vhost: str, empty: Shop) -> None:
    client = client_of(make_user("o", (Role.OPERATOR, here, vhost)))
    page = client.get(build_url(here, vhost, queue="dead"))
    assert page.status_code == 200
    assert f"operator role with the “{Permission.REPLAY.label}” permission" in read_html(page)
    assert 'name="body"' not in read_html(page)
    assert client.post(build_url(here, vhost), {"to": "queue", "queue": "dead"}).status_code == 403
    assert empty.count("dead") == 0
    assert AuditEntry.objects.get(action="letters.publish").outcome == "refused"


def test_broker_error_details_are_hidden_from_vhost_users(here: Broker, vhost: str, empty: Shop) -> None:
    empty.channel.exchange_declare("inner", internal=True)
    person = make_user("o", (Role.OPERATOR, here, vhost))
    person.grants.update(may_replay=True)
    answer = client_of(person).post(build_url(here, vhost), {"to": "exchange", "exchange": "inner"})
    assert answer.status_code == 422
    page = read_html(answer).split("<main")[1]
    assert "The broker rejected the message." in page
    assert "127.0.0.1" not in page
    assert empty.broker.username not in page


def test_default_exchange_routes_by_queue_name(here: Broker, vhost: str, empty: Shop) -> None:
    client = administrator()
    page = read_html(client.get(build_url(here, vhost, exchange="", key="dead")))
    assert "This publishes 1 message to <bdi>dead</bdi>." in page
    client.post(build_url(here, vhost), {"to": "exchange", "exchange": "", "key": "dead"})
    assert empty.bodies("dead") == [b""]


@all_cases(
    ("kind", "count", "detail"),
    [
        ("classic", 0, "The queue has no consumers."),
        ("classic", 1, "The queue's consumer will receive the message."),
        ("quorum", 3, "One of the queue's 3 consumers will receive the message."),
        ("stream", 3, "The queue's 3 consumers will receive the message."),
        ("classic", math.nan, "The queue's consumer count is unknown."),
    ],
)
def test_page_says_which_consumers_receive_the_message(kind: str, count: float, detail: str) -> None:
    assert describe_delivery_to_consumers(kind, count) == detail


def test_hidden_vhost_returns_404(here: Broker, vhost: str) -> None:
    client = client_of(make_user("o", (Role.OPERATOR, here, "other")))
    assert client.get(build_url(here, vhost)).status_code == 404
    assert client.post(build_url(here, vhost), {"to": "queue", "queue": "dead"}).status_code == 404
    assert client.get(f"/brokers/{here.pk}/publish").status_code == 404
    assert client.get(f"/brokers/{here.pk + 1}/publish?vhost=other").status_code == 404
