"""Tests that a large vhost's diagram is drawn from cached topology, while route traces use fresh data."""

import pytest
from django.test import Client

from brokers.topology import reading
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import register
from tests.support.builders import make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(
    ("large", "query", "headers", "from_copy"),
    [
        (True, "", {}, True),
        (True, "", {"X-Refresh": "first"}, False),
        (True, "&exchange=&key=new", {}, False),
        (False, "", {}, False),
    ],
)
def test_only_large_diagrams_are_cached(any_broker, vhost, monkeypatch, large, query, headers, from_copy, clock):
    if large:
        monkeypatch.setattr(reading, "_LARGE", 1)
    any_broker.api("PUT", f"queues/{vhost}/old", {"durable": True})
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    address = f"/brokers/{register(any_broker).pk}/topology?vhost={vhost}"
    assert "graph-age" not in read_html(client.get(address))
    any_broker.api("PUT", f"queues/{vhost}/new", {"durable": True})
    clock.advance(600)

    page = client.get(address + query, headers=headers)

    assert set(page.context["topology"].queues) == ({"old"} if from_copy else {"old", "new"})
    assert ("Queues and bindings were fetched 10 min" in read_html(page)) == from_copy
