"""A bad deploy stalls a queue on a real broker, and the owning team handles the incident in the browser."""

import re
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.alerts.receivers import http_receiver
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]
ENVIRONMENT = {"WARREN_TRUSTED_ORIGINS": "http://warren.test", "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}
# Runs the notifier as if the escalation delay had passed.
ESCALATE = (
    "from brokers.alerts.models import Notification; from brokers.core.clock import now_ms;"
    "from tests.support.warren.notifying import queue_notifications;"
    "queue_notifications(now_ms() + 2 * 3_600_000);"
    "print('escalations:', Notification.objects.filter(channel__name='managers').count())"
)


def test_owner_acknowledges_incident_and_undoes_policy_change(
    page: Page,
    make_dashboard: Callable[..., DashboardServer],
    any_broker: TestBroker,
    vhost: str,
    amqp: pika.BlockingConnection,
) -> None:
    channel = amqp.channel()
    for name in ("payments.capture", "shipping.labels"):
        channel.queue_declare(name, durable=True)
    policy = {"vhost": vhost, "name": "limits", "pattern": "^payments", "apply-to": "queues"}
    any_broker.api("PUT", f"policies/{vhost}/limits", {**policy, "definition": {"max-length": 90_000}})
    server = make_dashboard(brokers=(f"{any_broker.management_url}#shop",), environment=ENVIRONMENT)
    api = server.api(server.token())

    def post(path: str, **body: Any) -> None:
        response = api.post(f"{server.url}/api/v1/{path}", json=body, timeout=scale_timeout(60))
        assert response.ok, response.text

    with http_receiver() as payments, http_receiver() as others:
        for name, receiver in (("payments-oncall", payments), ("shipping-oncall", others), ("managers", others)):
            post("alerts/channels", name=name, kind="webhook", settings={"url": receiver.url})
        escalation = {"escalate_to": ["managers"], "escalate_after": "1h", "runbook": "https://wiki.example/payments"}
        post("teams", name="Payments", queues=["payments.*"], notify=["payments-oncall"], **escalation)
        post("teams", name="Shipping", queues=["shipping.*"], notify=["shipping-oncall"])
        rule = {"measure": "consumer_state", "is": "stalled", "vhost": vhost, "severity": "critical"}
        post("alerts/rules", name="Consumers stalled", notify_owners=True, **rule)
        limits = {"vhost": vhost, "name": "limits", "pattern": "^payments", "apply_to": "queues"}
        post("brokers/1/operations/policy.set", definition={"max-length": 50_000}, **limits)
        post("annotations", kind="deploy", text="capture-worker 2.15.0", broker_id=1, vhost=vhost, queues="payments.*")
        sign_in_page(page, server)

        # The new version receives messages and never acks them.
        channel.basic_qos(prefetch_count=5)
        channel.basic_consume("payments.capture", lambda *_: None)
        while not payments.requests:
            channel.basic_publish("", "payments.capture", b"{}")
            amqp.sleep(0.2)
        assert others.requests == []
        link = urlsplit(payments.requests[0].json["link"]).path

        page.goto(server.url + link)
        expect(page.get_by_role("heading", level=1)).to_have_text("Consumers stalled")
        expect(page.get_by_role("region", name="Summary")).to_contain_text("Deploy: capture-worker 2.15.0")
        details = page.locator("#main")
        for text in ("Payments", "Policy limits changed", "payments-oncall", "will escalate"):
            expect(details).to_contain_text(text)

        page.get_by_role("button", name="Acknowledge").click()
        expect(details).to_contain_text("Acknowledged by admin")
        assert "escalations: 0" in server.manage("shell", "-c", ESCALATE)

        page.goto(f"{server.url}/brokers/1/problems?vhost={vhost}")
        toggle = page.get_by_role("button", name="Details: Consumers stalled")
        undo = page.get_by_role("link", name="Undo: Policy limits changed")
        # The user expands the problem while the filtered list is still loading.
        filtered = re.compile(r"open=&.*q=stalled")
        page.route(filtered, lambda _: None)
        with page.expect_request(filtered):
            page.get_by_role("searchbox", name="Filter problems").fill("stalled payments")
        toggle.click()
        expect(undo).to_be_visible()
        expect(page).to_have_url(re.compile("q=stalled"))
        expect(page.locator("#problem-list .twist")).to_have_count(1)
        page.unroute(filtered)
        page.get_by_role("combobox", name="Severity").select_option("critical")
        expect(page).to_have_url(re.compile(r"open=[^&].*severity=critical"))
        toggle.click()
        expect(undo).to_be_hidden()
        toggle.click()
        expect(undo).to_be_visible()
        assert find_axe_violations(page) == []
        undo.click()
        with page.expect_navigation():
            page.locator("#dialog").get_by_role("button", name="Undo").click()
        expect(page.locator("#main")).to_contain_text("Policy limits changed by undo")
        assert any_broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 90_000}

        # Without the acknowledgment, the same run of the notifier escalates.
        page.get_by_role("link", name="Acknowledged by admin").click()
        # Until the stylesheet has loaded, the row has both its phone and its desktop buttons.
        with page.expect_navigation():
            page.get_by_role("button", name="Unacknowledge").click()
        expect(page.get_by_role("button", name="Acknowledge", exact=True)).to_be_visible()
        assert "escalations: 1" in server.manage("shell", "-c", ESCALATE)
