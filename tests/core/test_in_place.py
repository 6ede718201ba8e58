"""The server's side of opening and prefetching pages in place."""

import re

import pytest
from django.urls import get_resolver

from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import AuditEntry, Role
from dashboard.alerts.forms.silence_period import UNTIL_WORSE
from dashboard.core import in_place
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = pytest.mark.django_db


@pytest.fixture
def headers(client):
    client.force_login(make_user("ada", Role.ADMINISTRATOR))
    return {"Warren-Navigation": re.search(r'data-context="(\w+)"', client.get("/").text)[1]}


def needs_full_load(response):
    return response.status_code == 204 and "Location" not in response


@pytest.mark.parametrize("change", ["version", "session", "zone"])
def test_changed_context_needs_a_full_load(client, headers, monkeypatch, change):
    assert client.get("/", headers=headers).status_code == 200
    if change == "version":
        monkeypatch.setattr(in_place, "get_version", lambda: "99.0")
    elif change == "session":
        client.force_login(make_user("bob", Role.VIEWER))
    else:
        client.cookies["tz"] = "Asia/Tokyo"
    assert needs_full_load(client.get("/", headers=headers))


@pytest.mark.parametrize("path", ["/account/sign-in", "/api/v1/brokers"])
def test_only_pages_open_in_place(client, headers, path):
    assert needs_full_load(client.get(path, headers=headers))


def test_redirect_keeps_its_target_and_is_not_cached(client, headers):
    response = client.get("/brokers/1/problems/a/expect", headers=headers)
    assert (response.status_code, response["Location"]) == (204, f"/brokers/1/problems/a/silence?period={UNTIL_WORSE}")
    assert "no-store" in response["Cache-Control"]


def test_only_the_queue_page_can_be_prefetched(client, headers):
    pages = get_resolver().namespace_dict["pages"][1].url_patterns
    assert [page.name for page in pages if hasattr(page.callback, "allows_prefetch")] == ["queue"]
    broker = make_broker()
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "orders", ready=7)]})
    entries = AuditEntry.objects.count()
    headers["Warren-Prefetch"] = "1"
    assert client.get(f"/brokers/{broker.pk}/queue?vhost=/&name=orders", headers=headers).status_code == 200
    assert needs_full_load(client.get(f"/brokers/{broker.pk}/queue/messages?vhost=/&name=orders", headers=headers))
    assert AuditEntry.objects.count() == entries
