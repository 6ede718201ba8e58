"""Answers about open connections, for external backends and for a broker that doesn't list its connections."""

import pytest

from brokers.access.history import record_access_changes
from brokers.access.models import Plan
from brokers.access.plans.connection_check import CloseResult, check_connections
from brokers.access.plans.plan_storage import load_planned_change
from brokers.access.records import Key, RecordKind
from brokers.core import clock
from dashboard.accounts.models import Role
from tests.access.pages.conftest import definitions
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in


@pytest.fixture
def consume(cluster):
    """Connect a user to the vhost `mail`, and subscribe it to the queue `welcome`."""

    def connect(user, at_ms=1):
        connection = {"name": "10.0.0.7:4711 -> 10.0.0.1:5672", "user": user, "vhost": "mail", "connected_at": at_ms}
        details = {"connection_name": connection["name"], "user": user}
        cluster.refuses |= {
            "/api/connections": (200, [connection]),
            "/api/consumers": (200, [{"queue": {"vhost": "mail", "name": "welcome"}, "channel_details": details}]),
            "/api/permissions": (200, definitions()["permissions"]),
        }

    return connect


def ask(client, broker):
    """Return the answer to who can read `welcome`, and the codes of the findings."""
    access = f"/api/v1/brokers/{broker.pk}/access"
    who = client.get(f"{access}/who?vhost=mail&operation=basic.consume&queue=welcome").json()
    return who, {one["code"] for one in client.get(f"{access}/findings").json()["items"]}


def test_user_of_an_external_backend_is_unknown(shop, of_mail, consume):
    consume("cn=alice")

    who, codes = ask(of_mail, shop)

    assert [(one["name"], one["certain"]) for one in who["allowed"] if one["live"]] == [("cn=alice", False)]
    assert "revoked_access" not in codes
    assert "its access is unknown" in Page.open(of_mail, f"/brokers/{shop.pk}/access/user", name="cn=alice").text


@pytest.mark.parametrize(("connected", "is_revoked"), [("before", True), ("after", False)])
def test_namesake_is_a_finding_only_if_it_connected_before_a_revocation(
    shop, operator, consume, monkeypatch, connected, is_revoked
):
    monkeypatch.setattr("brokers.access.live_reading.list_external_auth_backends", lambda _: ("LDAP",))
    permitted = {Key(RecordKind.PERMISSIONS, "billing", "mail"): {"configure": "", "write": "", "read": ".*"}}
    record_access_changes(shop, permitted)
    record_access_changes(shop, {})
    consume("billing", clock.now_ms() + {"before": -60_000, "after": 1}[connected])

    who, codes = ask(operator, shop)

    assert [one["certain"] for one in who["allowed"] if one["name"] == "billing"] == [is_revoked]
    assert ("revoked_access" in codes) is is_revoked


def test_answers_say_that_connections_are_unknown(shop, operator, of_mail, cluster):
    cluster.refuses["/api/connections"] = (400, {"error": "bad_request"})

    for client in (operator, of_mail):
        who, codes = ask(client, shop)
        assert "Revoked users may still be connected" in who["note"]
        assert "connections_unknown" in codes
        for url in ("object?vhost=mail&queue=welcome", "user?name=shipping", "findings?vhost=mail"):
            assert "Revoked users may still be connected" in Page.open(client, f"/brokers/{shop.pk}/access/{url}").text
    assert "127.0.0.1" not in who["note"]


def test_consumers_are_listed_only_if_a_connected_user_is_limited(shop, operator, consume, cluster):
    consume("deploy")

    ask(operator, shop)

    requests = next(iter(cluster.nodes.values())).asked
    assert any(path.startswith("/api/connections") for path in requests)
    assert not any(path.startswith("/api/consumers") for path in requests)


def test_plan_says_that_its_connections_could_not_be_checked(shop, cluster):
    cluster.refuses["/api/connections"] = (400, {"error": "bad_request"})
    plan = Plan.objects.create(broker=shop, edits=[], preview={}, made_ms=1)
    before = {"configure": "", "write": "", "read": ".*"}
    plan.steps.create(number=1, kind="permissions", user="billing", vhost="shop", before=before, outcome="done")

    page = Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{shop.pk}/access/plans/{plan.pk}")
    check = check_connections(shop, map(load_planned_change, plan.steps.all()), lambda *_: CloseResult())

    assert "Unknown right now" in page.text
    assert "Apply 1 change" in page.text
    assert check.still_open is None
    assert check.summary.startswith("Open connections could not be checked.")
