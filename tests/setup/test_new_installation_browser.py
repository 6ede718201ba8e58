"""An administrator completes the checklist on the production profile, under a base path, without a restart."""

import json

import pytest
from playwright.sync_api import expect

from tests.alerts.receivers import http_receiver
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def receiver():
    with http_receiver() as started:
        yield started


@pytest.fixture
def start(make_dashboard, production_broker, receiver):
    """Return a function that starts Warren with only a monitoring user."""
    production_broker.api("PUT", "queues/%2F/orders.dlq", {"durable": True, "arguments": {"x-delivery-limit": -1}})
    broker = {name: value for name, value in production_broker.warren_settings.items() if "acting" not in name}
    started = []

    def start_warren(data_dir=None, **more):
        environment = {"WARREN_BASE_PATH": "/warren", "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32", **more}
        environment["WARREN_BROKER_CONFIG"] = json.dumps([{"name": "prod", **broker}])
        server = make_dashboard(data_dir, environment=environment)
        server.url += "/warren"
        started.append(server)
        if data_dir is None:
            create(server, "channels", {"name": "chat", "kind": "webhook", "settings": {"url": receiver.url}})
        return server

    yield start_warren
    for server in started:
        server.stop()


def create(server, kind, body):
    response = server.api(server.token()).post(
        f"{server.url}/api/v1/alerts/{kind}", json=body, timeout=scale_timeout(60)
    )
    assert response.status_code == 201, response.text


def receive_alert_link(server, broker, receiver, name):
    """Let the worker fire a new rule, and return the link that the webhook gets."""
    broker.api("PUT", f"queues/%2F/{name}", {"durable": True})
    create(server, "rules", {"name": name, "measure": "ready", "object": name, "below": 1, "notify": ["chat"]})

    def list_alerts():
        return [one.json for one in receiver.requests if one.json.get("rule") == name]

    wait_until(list_alerts, 150, f"the alert {name}", lambda: server.log)
    return list_alerts()[0]["link"]


def test_running_worker_uses_the_confirmed_url_unless_the_environment_has_one(start, page, production_broker, receiver):
    server = start()
    pids = server.child_pids()
    sign_in_page(page, server)
    page.goto(f"{server.url}/settings/setup")
    page.get_by_role("link", name="Confirm URL…").click()
    expect(page.get_by_role("textbox", name="URL")).to_have_value(server.url)
    assert not receive_alert_link(server, production_broker, receiver, "unconfirmed")

    page.get_by_role("button", name="Confirm").click()
    expect(page.locator("#public-url")).to_contain_text(server.url)
    link = receive_alert_link(server, production_broker, receiver, "confirmed")
    assert link.startswith(f"{server.url}/brokers/1/problems/")
    assert server.child_pids() == pids
    page.goto(link)
    expect(page.get_by_role("heading", level=1)).to_contain_text("confirmed")

    page.close()
    server.stop()
    server = start(server.data_dir, WARREN_TRUSTED_ORIGINS="https://environment.example.org")
    link = receive_alert_link(server, production_broker, receiver, "overridden")
    assert link.startswith("https://environment.example.org/warren/brokers/1/problems/")


def test_checklist_is_completed_with_its_own_buttons(start, page, production_broker, receiver, tmp_path):
    server = start(WARREN_HEARTBEAT_URL=receiver.url)
    sign_in_page(page, server)
    page.get_by_role("link", name="Finish setup").click()
    page.get_by_role("button", name="Test users").click()
    expect(page.locator("#broker-users")).to_contain_text("rabbitmqctl add_user warren-admin")
    assert find_axe_violations(page) == []

    page.get_by_role("link", name="Edit broker").click()
    page.get_by_role("heading", name="Messages and changes").click()
    page.locator("[name=acting_username]").fill("warren-admin")
    page.locator("[name=acting_password]").fill(production_broker.password)
    page.get_by_role("button", name="Save", exact=True).click()
    page.get_by_role("link", name="Setup", exact=True).click()
    for key, link, button in (
        ("broker-users", "", "Test users"),
        ("channel", "", "Send test"),
        ("public-url", "Confirm URL…", "Confirm"),
        ("dead-letters", "", "Follow queues"),
    ):
        if link:
            page.get_by_role("link", name=link).click()
        page.get_by_role("button", name=button).click()
        expect(page.locator(f"#{key}").get_by_role("img", name="Done")).to_be_visible()
    server.manage("backup", str(tmp_path / "warren.backup"))

    wait_until(lambda: any(not one.body for one in receiver.requests), 150, "a heartbeat", lambda: server.log)
    wait_until(lambda: "Setup is complete" in page.request.get(page.url).text(), 30, "the last item")
    page.goto(server.url)
    expect(page.get_by_role("link", name="Finish setup")).to_have_count(0)
