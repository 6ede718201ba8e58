"""Tests for Slack titles, Jira Service Management alerts, SMTP credentials and Alertmanager clusters."""

from collections.abc import Iterator
from email import message_from_bytes, policy
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace
from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter

from brokers.notifications.channels import services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.alertmanager import build_alerts
from brokers.notifications.channels.form import FormError
from brokers.notifications.channels.webhook.template import render_body
from brokers.notifications.delivery import attempt_delivery, send_due_notifications, send_test
from brokers.notifications.message import Message
from brokers.teams.models import Team
from tests.alerts.receivers import Receiver, http_receiver, mail_receiver, status
from tests.alerts.rows import make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.warren.notifying import queue_notifications

pytestmark = pytest.mark.django_db
NAME = "<!channel> & <https://example.org|Büro>"
MESSAGE = Message(
    "firing", f"Critical: Lag ({NAME})", 1_766_000_000_000, (NAME,), 1, "critical", "Lag", "shop", incidents=("w-1",)
)


@pytest.fixture(autouse=True)
def _allow_loopback(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")


@pytest.fixture
def service(monkeypatch: pytest.MonkeyPatch, settings: Any, tmp_path: Path) -> Iterator[Receiver]:
    """A loopback receiver that gets every request for a public service. The path starts with the service's host."""
    settings.WARREN_DATA_DIR = tmp_path
    send = HTTPAdapter.send
    with http_receiver() as receiver:

        def send_to_loopback(adapter: HTTPAdapter, request: PreparedRequest, **options: Any) -> Response:
            if (host := urlsplit(request.url).hostname) != "127.0.0.1":
                request.url = f"http://127.0.0.1:{receiver.port}/{host}{request.path_url}"
            return send(adapter, request, **{**options, "proxies": {}})

        monkeypatch.setattr(HTTPAdapter, "send", send_to_loopback)
        yield receiver


def test_oversized_response_from_a_service_is_reported(service: Receiver) -> None:
    service.answer = status(202, b" " * (2 << 20))
    pager = services.create_channel("pager", "apprise", {"url": f"pagerduty://{'a' * 32}"})
    tried = attempt_delivery(pager, MESSAGE, "k")
    assert not tried.is_delivered
    assert tried.detail.startswith("Could not reach PagerDuty.")
    assert tried.detail.endswith("The limit is 1,048,576 bytes.")


def test_slack_markup_in_names_is_escaped(service: Receiver) -> None:
    service.answer = status(200, b"ok")
    slack = services.create_channel("slack", "apprise", {"url": "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ"})
    assert attempt_delivery(slack, MESSAGE, "k").is_delivered
    [request] = service.requests
    assert request.json["text"] == "Critical: Lag (&lt;!channel&gt; &amp; &lt;https://example.org|Büro&gt;)"
    assert b"<" not in request.body


def test_jira_alert_is_opened_and_closed_by_alias(service: Receiver) -> None:
    service.answer = status(202, b'{"requestId": "r1"}')
    jira = services.create_channel("jira", "apprise", {"url": f"jira://{'a' * 32}"})
    for message in (MESSAGE, replace(MESSAGE, status="resolved")):
        assert attempt_delivery(jira, message, "k").detail == "Jira Service Management accepted the message."
    opened, closed = service.requests
    assert opened.path == "/api.atlassian.com/jsm/ops/integration/v2/alerts"
    assert (opened.json["alias"], opened.json["priority"], opened.json["message"]) == ("w-1", "P1", MESSAGE.title)
    assert closed.path == f"{opened.path}/w-1/close?identifierType=alias"
    assert opened.headers["Authorization"] == closed.headers["Authorization"] == f"GenieKey {'a' * 32}"


@pytest.mark.parametrize("excluded", ["PLAIN", "LOGIN"])
def test_email_handles_non_ascii_characters(excluded: str) -> None:
    with mail_receiver("Grüße 🐇", auth_exclude_mechanism=[excluded]) as box:
        server = {"host": "127.0.0.1", "port": box.port, "security": "none", "username": "watch"}
        addresses = {"from": "warren@example.org", "to": "ops@example.org"}
        channel = services.create_channel("mail", "email", {**server, **addresses, "password": "Grüße 🐇"})
        assert attempt_delivery(channel, MESSAGE, "k").is_delivered
        services.update_channel(channel, {"password": "Füße"})
        assert "rejected the username or password: 535" in attempt_delivery(channel, MESSAGE, "k").detail
    [mail] = box.mails
    assert mail.original_content.isascii()
    assert message_from_bytes(mail.original_content, policy=policy.default).get_content().strip() == NAME


def test_every_alertmanager_instance_gets_the_alerts(caplog: pytest.LogCaptureFixture) -> None:
    with http_receiver() as first, http_receiver() as second:
        urls = [f"http://127.0.0.1:{receiver.port}" for receiver in (first, second)]
        channel = services.create_channel("cluster", "alertmanager", {"url": "\r\n".join(urls)})
        assert attempt_delivery(channel, MESSAGE, "k").is_delivered
        assert first.requests[0].body == second.requests[0].body

        first.answer = status(503, b"Invalid alert: CardError")
        assert attempt_delivery(channel, MESSAGE, "k").is_delivered
        assert f"127.0.0.1:{first.port}" in caplog.text
        assert "CardError" not in caplog.text
        failed_test = send_test(channel)
        assert not failed_test.is_delivered
        assert f"127.0.0.1:{first.port} returned 503" in failed_test.detail

        second.answer = status(400)
        assert attempt_delivery(channel, MESSAGE, "k").is_unreachable
        with pytest.raises(FormError, match="URL 2: Enter a URL that starts with"):
            services.update_channel(channel, {"url": f"{urls[0]}\nsecond:9093"})


def test_webhook_and_alertmanager_get_the_advice() -> None:
    message = Message("firing", "No consumers", 0, ("12 messages waiting.",), 1, advice="Start the consumers.")
    assert render_body('["{{advice}}"]', message, "k") == b'["Start the consumers."]'
    [alert] = build_alerts(message, 0)
    assert alert["annotations"] == {"summary": "No consumers", "advice": message.advice, "description": message.text}


def test_webhook_gets_the_labels_of_each_object_and_the_shared_ones() -> None:
    Team.objects.create(name="Checkout", queues=[{"name": "orders"}])
    make_alerts(make_rule(labels={"tier": "gold"}), make_broker("shop"), "orders", "mails")
    template = '{"all": "{{labels}}", "text": "[{{labels}}]", "tier": "{{labels.tier}}", "team": "{{labels.team}}"}'
    with http_receiver() as default, http_receiver() as custom:
        channels = [
            make_webhook("default", default.url, fallback=True),
            make_webhook("custom", custom.url, fallback=True, settings={"template": template}),
        ]
        queue_notifications()
        for channel in channels:
            send_due_notifications(channel.pk)
    [payload] = (request.json for request in default.requests)
    assert payload["labels"] == {"tier": "gold"}
    assert {one["name"]: one["labels"] for one in payload["objects"]} == {
        "orders": {"team": "Checkout", "tier": "gold"},
        "mails": {"tier": "gold"},
    }
    assert custom.requests[0].json == {"all": {"tier": "gold"}, "text": "[tier=gold]", "tier": "gold", "team": ""}
