"""Who can act through Warren, compared with what each account and token can do to a real queue."""

import csv
import dataclasses
import datetime as dt
import io

import pytest
from django.test import Client

from brokers.core import clock
from brokers.rabbitmq.permissions.question import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.models import Permission, Role, User
from dashboard.accounts.tokens import create_token
from tests.access.edits.conftest import place
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import signed_in

__all__ = ["place"]


def create_accounts(broker, vhost):
    """Return a client for each session and token, keyed by account name and token name."""
    other, past, clients = make_broker("other"), clock.now() - dt.timedelta(seconds=1), {}

    def add(name, grant, tokens, may=(), **fields):
        user = make_user(name, grant)
        user.grants.update(group="sre", **{Permission(name).grant_field: True for name in may})
        if fields.get("kind") != "service":
            clients[name, None] = signed_in(user)
        for label, limits in tokens.items():
            clients[name, label] = Client(headers={"Authorization": f"Bearer {create_token(user, label, **limits)[0]}"})
        User.objects.filter(pk=user.pk).update(**fields)

    full, read_only = {"full": {}}, {"read-only": {"role": Role.VIEWER}}
    limited = {"expired": {"expires": past}, "other": {"broker": other}, "operator": {"role": Role.OPERATOR}}
    add("root", Role.ADMINISTRATOR, full | read_only | limited)
    add("tenant", (Role.ADMINISTRATOR, broker, vhost), full)
    add("purger", (Role.OPERATOR, broker, "sho*"), full, ["purge"])
    add("peeker", (Role.OPERATOR, broker), full, ["look"])
    add("replayer", (Role.OPERATOR, broker), full, ["replay"])
    add("viewer", Role.VIEWER, full, ["purge"])
    add("other-vhost", (Role.ADMINISTRATOR, broker, "mail"), full)
    add("other-broker", (Role.ADMINISTRATOR, other), full)
    add("deactivated", Role.ADMINISTRATOR, full, is_active=False)
    add("suspended", Role.ADMINISTRATOR, full, kind="oidc", access_expires_at=past)
    add("ci", (Role.OPERATOR, broker), full, ["purge"], kind="service")
    add("exporter", Role.ADMINISTRATOR, read_only, kind="service")
    return clients


def list_allowed(clients, broker, vhost, operation):
    query = {"vhost": vhost, "operation": operation, "queue": "orders", "exchange": ""}
    answer = clients["root", None].get(f"/api/v1/brokers/{broker.pk}/access/who", query).json()
    assert answer["complete"]
    return {
        (one["name"], one["token"]) for one in answer["allowed"] if one["type"] != "rabbitmq_user" and one["certain"]
    }


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("pattern", "purgers"), [(".*", 8), ("^other$", 0)])
def test_exactly_the_listed_accounts_and_tokens_can_purge_and_publish(place, pattern, purgers):
    broker, vhost = place.broker, place.vhost("shop")
    clients, app = create_accounts(broker, vhost), place.user("app")
    place.permit(app, vhost, ".*", ".*", ".*")
    place.permit(place.real.username, vhost, ".*", pattern, pattern)
    gateway, by_api, by_gateway, published = f"/rabbitmq/{broker.pk}/api", set(), set(), set()
    url = f"amqp://{app}:first@{place.real.amqp.partition('@')[2]}"
    with dataclasses.replace(place.real, amqp=url).connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        for key, client in clients.items():
            channel.basic_publish("", "orders", b"order")
            body = {"vhost": vhost, "name": "orders", "expected_messages": 1}
            client.post(f"/api/v1/brokers/{broker.pk}/operations/queue.purge", body, "application/json")
            if not channel.queue_purge("orders").method.message_count:
                by_api.add(key)
            channel.basic_publish("", "orders", b"order")
            client.delete(f"{gateway}/queues/{vhost}/orders/contents")
            if not channel.queue_purge("orders").method.message_count:
                by_gateway.add(key)
            body = {"routing_key": "orders", "payload": "order", "payload_encoding": "string", "properties": {}}
            client.post(f"{gateway}/exchanges/{vhost}/amq.default/publish", body, "application/json")
            if channel.queue_purge("orders").method.message_count:
                published.add(key)
    assert len(by_api) == purgers
    assert list_allowed(clients, broker, vhost, "queue.purge") == by_api | {(name, None) for name, _ in by_api}
    assert by_gateway == {key for key in by_api if key[1]}
    assert published == {key for key in list_allowed(clients, broker, vhost, "basic.publish") if key[1]}


@pytest.fixture
def clients(shop):
    Broker.objects.filter(pk=shop.pk).update(username="deploy")
    return create_accounts(shop, "shop")


@pytest.mark.slow
def test_every_answer_names_members_only_to_global_administrators(shop, clients):
    access, target = f"/brokers/{shop.pk}/access", "vhost=shop&queue=orders.paid"
    pages = (f"{access}/object?{target}", "/access?operation=queue.purge&name=orders.paid")
    checks = (f"{path}?{target}&operation=queue.purge" for path in (access, f"/api/v1{access}/who"))
    for url in (*pages, *(f"{page}&format=csv" for page in pages), *checks):
        text = clients["root", None].get(url).text
        for expected in ("purger", "vhosts sho*", "single sign-on group sre", "Token scope: up to operator"):
            assert expected in text, url
        assert "may also have access" not in text
        for viewer in ("tenant", "peeker"):
            text = clients[viewer, None].get(url).text
            assert "may also have access" in text, url
            assert "purger" not in text
    assert clients["root", "operator"].get(url).json()["complete"] is False


def test_reading_and_purging_are_separate_in_warren(shop, clients):
    text = clients["root", None].get(f"/brokers/{shop.pk}/access/object?vhost=shop&queue=a&format=csv").text
    columns = ("type", "read_and_purge", "publish", "declare_and_delete")
    rows = {row["user"]: tuple(map(row.get, columns)) for row in csv.DictReader(io.StringIO(text))}
    assert rows["ci"] == ("service_account", "some", "no", "no")
    assert rows["root / operator"] == ("token", "yes", "yes", "no")
    assert rows["tenant"] == ("member", "yes", "yes", "yes")
    assert rows["suspended"] == ("member", "open", "open", "open")


def test_access_is_uncertain_if_the_management_user_is_external(shop):
    api, who = make_api_client(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{shop.pk}/access/who"
    for operation in OPERATIONS:
        answer = api.get(f"{who}?vhost=shop&operation={operation}&queue=a&exchange=b&source=b&destination=c")
        assert [one["certain"] for one in answer["allowed"] if one["name"] == "root"] == [False, False]
    assert api.status(f"{who}?vhost=shop&operation=queue.purge") == 422
    assert api.status(f"{who}?vhost=missing&operation=connect") == 404


def test_members_who_cannot_sign_in_yet_are_uncertain(shop, clients, settings):
    User.objects.filter(username="purger").update(password="!")
    assert {("tenant", None), ("purger", None)} & list_allowed(clients, shop, "shop", "queue.purge") == {
        ("tenant", None)
    }
    settings.WARREN_PASSWORD_SIGN_IN = False
    assert {name for name, token in list_allowed(clients, shop, "shop", "queue.purge") if not token} == {"root", "ci"}
