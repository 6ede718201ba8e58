"""The report's page, API and CSV: permissions, gaps and errors."""

import csv
import io

import pytest

from brokers.cluster.readiness.inventory import Inventory, UncheckedItem
from brokers.core.clock import DAY_MS
from brokers.rabbitmq.management.structs import Exchange, FeatureFlag, Queue
from dashboard.accounts.models import Role
from dashboard.cluster.queries.readiness import report
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.warren.pages import read_html, signed_in

pytestmark = pytest.mark.django_db
FRAGMENT = {"HX-Request": "true"}


@pytest.fixture
def inventory(monkeypatch) -> Inventory:
    queues = [("mine", "=<b>cmd"), *(("theirs", f"secret-{number:03}") for number in range(120))]
    stored = Inventory(
        version="3.13.7",
        flags=[FeatureFlag(name="secret_flag", state="disabled", stability="stable")],
        exchanges=[Exchange(vhost=vhost) for vhost in ("mine", "theirs", "empty")],
        queues=[Queue(vhost=vhost, name=name, type="classic", durable=False) for vhost, name in queues],
    )
    monkeypatch.setattr(report, "_fetch_inventory", lambda _: stored)
    return stored


def test_limited_member_sees_only_own_vhosts(inventory):
    inventory.gaps += [
        UncheckedItem("Vhost “theirs-too”", "No permissions.", "theirs-too"),
        UncheckedItem("Channels", "secret-host failed."),
    ]
    broker = make_broker()
    user = make_user("member", (Role.VIEWER, broker, "mine"))
    api, browser, path = make_api_client(user), signed_in(user), f"/brokers/{broker.pk}/upgrade"
    responses = [
        api.call("GET", f"{path}-readiness"),
        api.call("GET", f"{path}-readiness?format=csv"),
        browser.get(path, headers=FRAGMENT),
        browser.get(path, {"format": "csv"}),
    ]
    for text in (read_html(response) for response in responses):
        assert "cmd" in text
        assert "secret" not in text
        assert "theirs" not in text
    assert "=&lt;b&gt;cmd" in read_html(responses[2])
    rows = list(csv.DictReader(io.StringIO(responses[1].content.decode())))
    assert [row["name"] for row in rows if row["finding"] == "transient_queue"] == ["'=<b>cmd"]
    assert api.status(f"{path}-readiness?vhost=theirs") == browser.get(path, {"vhost": "theirs"}).status_code == 404


def test_page_shows_when_support_has_ended(inventory, clock):
    clock.now_ms += 20 * 365 * DAY_MS
    browser, path = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{make_broker().pk}/upgrade"
    page = read_html(browser.get(path, headers=FRAGMENT))
    assert "Ended " in page
    assert "Until " not in page


def test_finding_with_many_objects_is_paginated(inventory):
    browser, path = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{make_broker().pk}/upgrade"
    overview = read_html(browser.get(path, headers=FRAGMENT))
    assert "Show all 121" in overview
    assert "feature_flag.enable?name=secret_flag" in overview
    assert "secret-119" not in overview
    assert "secret-119" in read_html(browser.get(path, {"finding": "transient_queue", "page": 2}, headers=FRAGMENT))


def test_status_depends_on_the_target_version(inventory):
    inventory.flags.clear()
    api, path = make_api_client(make_user("viewer", Role.VIEWER)), f"/brokers/{make_broker().pk}/upgrade-readiness"
    assert api.get(path)["status"] == "not_ready"
    assert api.get(f"{path}?target=4.2")["status"] == api.get(f"{path}?vhost=empty")["status"] == "ready"
    assert {api.status(f"{path}?{query}") for query in ("target=3.13", "target=5", "vhost=missing")} == {422}
    inventory.gaps.append(UncheckedItem("Queues", "Refused."))
    assert api.get(f"{path}?target=4.2")["status"] == "incomplete"
    inventory.version = "4.3.6"
    assert api.get(path)["status"] == "up_to_date"
    inventory.version = "3.8.2"
    assert api.status(path) == 422


@pytest.mark.parametrize(("erlang", "is_noted"), [("27.3.4.1", False), ("29.0.2", True), ("26.2.5", True), ("", False)])
def test_newest_series_has_no_upgrade_but_notes_an_unlisted_erlang(inventory, erlang, is_noted):
    inventory.version = "4.3.6"
    inventory.erlang = erlang
    browser = signed_in(make_user("root", Role.ADMINISTRATOR))
    page = read_html(browser.get(f"/brokers/{make_broker().pk}/upgrade", headers=FRAGMENT))
    assert "There is no upgrade to check" in page
    assert ("RabbitMQ listed Erlang" in page) == is_noted


def test_missing_vhost_is_an_error(inventory):
    inventory.gaps.append(UncheckedItem("Vhost “closed”", "No permissions.", "closed"))
    api, path = make_api_client(make_user("viewer", Role.VIEWER)), f"/brokers/{make_broker().pk}/upgrade-readiness"
    assert api.status(f"{path}?vhost=missing") == 422
    assert api.get(f"{path}?vhost=closed")["not_checked"] == [
        {"subject": "Vhost “closed”", "reason": "No permissions."}
    ]


def test_disabled_feature_flag_also_affects_status_for_vhost_users(inventory):
    broker = make_broker()
    api, path = (
        make_api_client(make_user("member", (Role.VIEWER, broker, "empty"))),
        f"/brokers/{broker.pk}/upgrade-readiness",
    )
    assert api.get(path)["status"] == "incomplete"
    inventory.flags.clear()
    assert api.get(path)["status"] == "ready"


def test_unreachable_broker_is_an_error():
    user, path = make_user("viewer", Role.VIEWER), f"/brokers/{make_broker().pk}/upgrade"
    assert make_api_client(user).status(f"{path}-readiness") == 503
    assert 'role="alert"' in read_html(signed_in(user).get(path, headers=FRAGMENT))


def test_vhost_without_permissions_is_reported_as_unchecked(broker, vhost):
    name, password = broker.make_monitoring_user("/")
    try:
        inventory = report._fetch_inventory(
            make_broker(management_url=broker.management, username=name, password=password)
        )
    finally:
        broker.delete_user(name)
    assert inventory.release == broker.release[:2]
    assert vhost in {gap.vhost for gap in inventory.gaps}
    assert {gap.subject for gap in inventory.gaps if not gap.vhost} <= {"Feature flags"}
    assert vhost not in {gap.vhost for gap in report._fetch_inventory(register_test_broker(broker)).gaps}


def test_user_without_permissions_leaves_all_vhosts_unchecked(broker, vhost):
    name, password = broker.make_monitoring_user()
    try:
        inventory = report._fetch_inventory(
            make_broker(management_url=broker.management, username=name, password=password)
        )
    finally:
        broker.delete_user(name)
    assert not inventory.exchanges
    assert {"/", vhost} <= {gap.vhost for gap in inventory.gaps}
