"""Recommendations have their own tab, and are not counted as problems."""

from datetime import UTC

import pytest

from brokers.core.clock import now_ms
from dashboard.accounts.models import Role
from dashboard.shell.live.topics import TOPICS
from tests.problems.support import queue_without_consumers, store_advice, store_poll
from tests.support.builders import EVERYTHING, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


def test_advice_is_listed_and_counted_only_on_its_tab() -> None:
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    client = signed_in(make_user(None, Role.VIEWER))
    for path in ("/", "/problems"):
        text = Page.open(client, path).text
        assert "1 warning." in text
        assert "not replicated" not in text
    response = client.get("/recommendations")
    assert [row.title for row in response.context["page"].rows] == ["Queue is not replicated"]
    nav = response.context["nav"]
    assert [(tab.label, tab.count) for tab in nav.tabs] == [
        ("Open", "1"),
        ("Silenced", "0"),
        ("History", ""),
        ("Recommendations", "1"),
    ]
    assert [link.count for link in nav.links if link.current] == ["1"]


def test_live_subscription_without_a_tab_gets_both_tabs() -> None:
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    views = [TOPICS["problems"].view(EVERYTHING, params, UTC, now_ms()) for params in ({}, {"recommendations": False})]
    assert [view.cells["page.open"].text for view in views] == ["2", "1"]


def test_saved_filters_lead_to_recommendations() -> None:
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    client = signed_in(make_user(None, Role.VIEWER))
    assert client.get("/problems?source=advice&vhost=a").url == "/recommendations?source=advice&vhost=a"
    assert "Show 1 matching recommendation" in Page.open(client, "/problems", q="replicated").text


def test_a_recommendation_can_be_silenced_but_not_acknowledged() -> None:
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    listed = Page.open(signed_in(make_user(None, Role.OPERATOR)), "/recommendations")
    for page in (listed, listed.follow("Queue is not replicated")):
        assert "acknowledge" not in page.text.lower()
        assert "Silence…" in page.links
    assert "Every week" not in listed.follow("Silence…").text
