"""The Access page for all brokers, and its CSV export."""

import csv
import io
import re

import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.rights import Role
from tests.support.builders import make_broker, make_user


@pytest.fixture
def everybody(shop: Broker) -> Client:
    """A client signed in as an operator of all brokers."""
    client = Client()
    client.force_login(make_user("ola", Role.OPERATOR))
    return client


def words(html: str) -> str:
    return " ".join(re.sub(r"<[^>]+>", " ", html[html.index("<main") :]).split())


def ask(client: Client, **asked: str) -> str:
    return client.get("/access", asked).content.decode("utf-8-sig")


def test_page_lists_user_permissions_across_brokers(everybody: Client, shop: Broker) -> None:
    make_broker("away", paused=True)
    page = words(ask(everybody, user="shipping"))
    assert "depot mail nothing welcome*" in page
    assert "away was not checked." in page
    rows = list(csv.DictReader(io.StringIO(ask(everybody, user="shipping", format="csv"))))
    assert [(row["broker"], row["vhost"], row["read"]) for row in rows] == [
        ("depot", "mail", ""),
        ("depot", "shop", "orders"),
    ]


def test_page_lists_users_who_can_purge_a_queue(everybody: Client, shop: Broker) -> None:
    page = words(ask(everybody, operation="queue.purge", name="orders.paid"))
    assert "Who can purge queue orders.paid ?" in page
    assert "depot shop billing Yes" in page
    # guest has no permissions in this vhost, but can grant them to itself.
    assert "depot shop guest administrator Can grant itself access" in page
    assert "warren" not in page


def test_page_suggests_similar_names(everybody: Client, shop: Broker) -> None:
    assert "Similar names: old-orders , orders.created" in words(ask(everybody, operation="queue.purge", name="orders"))
