"""The field that finds things by name: what Enter does, and what *All results* does."""

import pytest
from django.test import Client

from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.support.builders import append_snapshot, make_broker, make_user, seen_queue


@pytest.mark.django_db
def test_all_results_are_shown_where_enter_goes_to_the_queue() -> None:
    broker, viewer = make_broker(), Client()
    viewer.force_login(make_user("vera", Role.VIEWER))
    names = ["orders", *(f"orders.{number}" for number in range(12))]
    append_snapshot(broker, {Kind.QUEUE: [seen_queue("shop", name) for name in names]})
    assert viewer.get("/find?q=orders").status_code == 302
    suggested = viewer.get("/find/suggestions?q=orders").content.decode()
    assert 'href="/find?all=1&amp;q=orders"' in suggested
    assert viewer.get("/find?all=1&q=orders").status_code == 200
    # The list of queues would not find them.
    assert "queues?name=" in viewer.get("/find?all=1&q=orders").content.decode()
    assert "queues?name=" not in viewer.get("/find?q=shop+orders").content.decode()
