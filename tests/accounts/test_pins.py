"""Favorites and saved views."""

from typing import Any

import pytest
from django.template import RequestContext, Template
from django.test import Client
from pytest_django import DjangoAssertNumQueries

from brokers.registry.models import Broker
from dashboard.accounts import pins
from dashboard.accounts.models import Grant, Pin, Role, User
from dashboard.accounts.rights import load_rights
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop() -> Broker:
    return make_broker("shop")


@pytest.fixture
def ann(client: Client, shop: Broker) -> User:
    user = make_user("ann", (Role.VIEWER, shop, "mine"))
    client.force_login(user)
    return user


def star(client: Client, broker: Broker, **fields: str) -> Any:
    values = {"kind": "queue", "vhost": "mine", "name": " a&b ", "favorite": "true"} | fields
    return client.post(f"/brokers/{broker.pk}/favorite", values)


def test_favorite_is_added_once_and_removed(client: Client, shop: Broker, ann: User) -> None:
    star(client, shop)
    response = star(client, shop)
    assert response.text.count(f'href="/brokers/{shop.pk}/queue?vhost=mine&amp;name=+a%26b+"') == 1
    buttons = Template('{% favorite_button "queue" id "mine" name %}{% favorite_button "exchange" id "mine" name %}')
    html = buttons.render(RequestContext(response.wsgi_request, {"id": shop.pk, "name": " a&b "}))
    assert html.index('aria-pressed="true"') < html.index('aria-pressed="false"')
    assert "Favorites" not in star(client, shop, favorite="false").text


def test_invalid_and_hidden_favorites_are_rejected(client: Client, shop: Broker, ann: User) -> None:
    assert star(client, shop, vhost="theirs").status_code == 404
    assert star(client, make_broker("other")).status_code == 404
    for fields in ({"kind": "view"}, {"name": "x" * 256}, {"name": "\0"}, {"vhost": ""}):
        assert star(client, shop, **fields).status_code == 422
    assert not Pin.objects.exists()


def test_saved_view_with_the_same_name_is_replaced(client: Client, shop: Broker, ann: User) -> None:
    client.post("/views", {"name": "Stuck", "path": "/queues?name=a"})
    path = f"/brokers/{shop.pk}/queues?vhost=mine"
    assert f'href="{path}"' in client.post("/views", {"name": "Stuck", "path": path}).text
    assert list(Pin.objects.values_list("broker", "vhost", "path")) == [(shop.pk, "mine", path)]


def test_external_and_hidden_pages_cannot_be_saved(client: Client, shop: Broker, ann: User) -> None:
    foreign = ("https://example.com/", "//example.com/", "/\\example.com", "/\t/example.com", "javascript:1", "queues")
    local = ("/nowhere", "/queues?vhost=%00", "/brokers/999/queues", f"/brokers/{shop.pk}/queues?vhost=theirs")
    for path in (*foreign, *local):
        assert client.post("/views", {"name": "View", "path": path}).status_code == 422, path
    assert not Pin.objects.exists()


def test_number_of_favorites_and_saved_views_is_limited(
    client: Client, shop: Broker, ann: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pins, "MAX_PINS", 1)
    for name, status in (("a", 200), ("a", 200), ("b", 422)):
        assert star(client, shop, name=name).status_code == status
        assert client.post("/views", {"name": name, "path": "/queues"}).status_code == status


def test_favorites_on_inaccessible_brokers_are_hidden(
    client: Client, shop: Broker, ann: User, django_assert_num_queries: DjangoAssertNumQueries
) -> None:
    star(client, shop)
    client.post("/views", {"name": "Mine", "path": f"/brokers/{shop.pk}/queues?vhost=mine"})
    client.post("/views", {"name": "All", "path": "/queues"})
    rights = load_rights(ann)
    with django_assert_num_queries(1):
        assert [pin.broker and pin.broker.name for pin in pins.list_favorites_and_saved_views(rights)] == [
            "shop",
            None,
            "shop",
        ]
    Grant.objects.update(vhost_pattern="other")
    assert [pin.name for pin in pins.list_favorites_and_saved_views(load_rights(ann))] == ["All"]
    shop.delete()
    assert Pin.objects.get().name == "All"


def test_users_can_remove_only_their_own_saved_views(client: Client, ann: User) -> None:
    for user in (ann, make_user("bob")):
        pin = Pin.objects.create(user=user, kind="view", name=f"{user.username}'s view", path="/queues")
        assert "s view" not in client.post(f"/pins/{pin.pk}/remove").text
    assert Pin.objects.get().user.username == "bob"
