"""A broker's name works wherever its ID does."""

import pytest

from brokers.registry.models import Broker
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def test_broker_name_is_accepted_in_the_path(admin: Api, shop: Broker) -> None:
    Broker.objects.update(name="shop é:15672")
    assert admin.get("/brokers/shop%20%C3%A9:15672")["id"] == shop.pk
    assert admin.get("/brokers/shop%20%C3%A9:15672/queues/blue/orders")["name"] == "orders"
    assert admin.get("/brokers/shop%20%C3%A9:15672/probe")["items"] == []


def test_name_with_slash_is_percent_encoded(admin: Api, shop: Broker) -> None:
    Broker.objects.update(name="eu/shop")
    path = "/api/v1/brokers/eu%2Fshop"
    response = admin.client.get(path, RAW_URI=path, headers={"Authorization": f"Bearer {admin.token}"})
    assert response.json()["id"] == shop.pk


def test_number_is_treated_as_a_broker_id(admin: Api, shop: Broker) -> None:
    make_broker(str(shop.pk))
    assert admin.get(f"/brokers/{shop.pk}")["name"] == "shop"


def test_broker_name_is_accepted_in_the_query_and_the_body(admin: Api, shop: Broker) -> None:
    assert admin.call("POST", "/annotations", {"broker_id": "shop", "text": "Deploy"}).json()["broker_id"] == shop.pk
    assert admin.get("/annotations?broker_id=shop")["total"] == 1
    assert admin.status("/annotations?broker_id=shpo") == 422


def test_hidden_broker_looks_like_missing_broker(limited: Api) -> None:
    make_broker("hidden")
    for path in ("/brokers/{}", "/brokers/{}/probe", "/brokers/{}/queues", "/problems?broker_id={}"):
        hidden, missing, invalid = (limited.call("GET", path.format(name)) for name in ("hidden", "missing", "%00"))
        assert hidden.status_code == invalid.status_code >= 404
        assert hidden.content == missing.content
    assert make_api_client(None).status("/brokers/hidden") == make_api_client(None).status("/brokers/missing") == 401
