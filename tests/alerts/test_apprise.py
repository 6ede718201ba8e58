"""Tests for Apprise channels. Outgoing requests are intercepted, so nothing is sent."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec
import pytest
import requests

from brokers.alerts.models import Channel, Notification, Rule
from brokers.core.clock import now_ms
from brokers.findings.system import SystemKind
from brokers.notifications.channels import services
from brokers.notifications.channels.apprise import transport
from brokers.notifications.channels.apprise.channel import Service
from brokers.notifications.channels.apprise.services import SERVICES, get_service_scheme
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.form import FormError
from brokers.notifications.delivery import attempt_delivery, send_due_notifications
from brokers.notifications.message import Message
from brokers.registry.models import Broker
from dashboard.problems.system.self_check import check_faults
from tests.alerts.rows import end_alerts, make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.cases import all_cases
from tests.support.warren.notifying import queue_notifications

pytestmark = pytest.mark.django_db
MINUTE = 60_000
MESSAGE = Message(
    "firing",
    "Critical: Orders wait (<!channel> on shop)",
    1_766_000_000_000,
    ("@everyone: time lag 794 s",),
    1,
    "critical",
    "Orders wait",
    "shop",
    incidents=("warren-7",),
)
ADDRESSES = {
    "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ/?redirect=yes": "hooks.slack.com",
    "https://hooks.slack.com/services/T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ": "hooks.slack.com",
    "workflows://prod-1.westeurope.logic.azure.com:443/643e69f83c8944438d68119179a10a64/sig/": (
        "prod-1.westeurope.logic.azure.com"
    ),
    f"pagerduty://{'a' * 32}@{'b' * 20}": "events.pagerduty.com",
    f"jira://{'a' * 32}": "api.atlassian.com",
    f"opsgenie://{'a' * 32}": "api.opsgenie.com",
    f"tgram://123456789:AAG-{'a' * 31}/12315544/": "api.telegram.org",
    f"discord://{'A' * 24}/{'B' * 64}": "discord.com",
    f"https://discord.com/api/webhooks/{'1' * 18}/{'B' * 64}": "discord.com",
    f"pover://{'u' * 30}@{'t' * 30}": "api.pushover.net",
    "gchat://workspace/key/token": "chat.googleapis.com",
    f"webex://{'a' * 80}": "api.ciscospark.com",
}


class CapturedRequests(list[tuple[str, Any]]):
    """The URL and body of each intercepted request."""

    status = 200
    retry_after = ""


@pytest.fixture
def caught(monkeypatch: pytest.MonkeyPatch, settings: Any, tmp_path: Path) -> CapturedRequests:
    settings.WARREN_DATA_DIR = tmp_path
    found = CapturedRequests()

    def request(_session: Any, method: str, url: str, **options: Any) -> requests.Response:
        assert not options.get("allow_redirects")
        found.append((url, options.get("data") or options.get("json")))
        answer = requests.Response()
        answer.status_code = found.status
        answer.headers["Retry-After"] = found.retry_after
        answer._content = b"ok" if "hooks.slack.com" in url else b'{"ok": true, "requestId": "r1"}'
        return answer

    monkeypatch.setattr(requests.sessions.Session, "request", request)
    return found


def test_each_service_sends_only_to_its_known_host(caught: CapturedRequests) -> None:
    assert {get_service_scheme(address) for address in ADDRESSES} == set(SERVICES)
    for number, (address, host) in enumerate(ADDRESSES.items()):
        caught.clear()
        channel = services.create_channel(f"c{number}", "apprise", {"url": address})
        assert (
            attempt_delivery(channel, MESSAGE, "k").detail
            == f"{services.describe_channel_destination(channel)} accepted the message."
        )
        assert {urlsplit(url).hostname for url, _ in caught} == {host}
        assert "@everyone" not in str(caught)


@pytest.mark.planted_fault
def test_each_service_gets_a_message_if_its_formatting_crashes(
    caught: CapturedRequests, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "quote", None)  # breaks the links of a Teams card
    # A number isn't a valid line, so building the text raises.
    message = msgspec.structs.replace(MESSAGE, lines=("orders", 1), link="https://warren.example.org/")
    for number, address in enumerate(ADDRESSES):
        caught.clear()
        channel = services.create_channel(f"c{number}", "apprise", {"url": address})
        assert attempt_delivery(channel, message, "k").is_delivered
        assert "could not add the details" in str(caught)


@all_cases(
    "address",
    [
        "json://127.0.0.1/x",
        "mailto://a:b@example.org",
        "https://example.org/hook",
        "workflows://example.org/643e69f83c8944438d68119179a10a64/sig/",
        "workflows://logic.azure.com.example.org/643e69f83c8944438d68119179a10a64/sig/",
        "workflows://prod-1.westeurope.logic.azure.com:99999/x",
        "workflows://x.api.powerplatform.example.org/643e69f83c8944438d68119179a10a64/sig/",
        "dbus://",
    ],
)
def test_services_with_custom_hosts_are_rejected(address: str) -> None:
    with pytest.raises(FormError, match="Enter a URL for Slack, Microsoft Teams"):
        services.create_channel("c", "apprise", {"url": address})
    with pytest.raises(FormError, match="This Slack URL is incomplete"):
        services.create_channel("c", "apprise", {"url": "https://hooks.slack.com/services/T1"})


def send_to(url: str, caught: CapturedRequests, **fields: Any) -> Any:
    """Send a notification and return the request's body."""
    Service(url=url).send(msgspec.structs.replace(MESSAGE, **fields), "k")
    return json.loads(caught[-1][1])


def find_address(scheme: str) -> str:
    return next(address for address in ADDRESSES if address.startswith(scheme))


def test_slack_bot_posts_to_the_channel_in_its_url(caught: CapturedRequests) -> None:
    assert send_to("slack://xoxb-1234-1234-abc124/#ops", caught)["channel"] == "#ops"


def test_slack_workflow_gets_the_title(caught: CapturedRequests) -> None:
    text = send_to("https://hooks.slack.com/triggers/T1JJ3T3L2/123456/abcdef", caught)["text"]
    assert text.startswith("Critical: Orders wait (&lt;!channel&gt; on shop)")


def test_teams_card_wraps_and_links_only_to_warren(caught: CapturedRequests) -> None:
    card = send_to(find_address("workflows"), caught, link="https://w.example.org/p/1", lines=("[queue](name)",))
    title, body = card["attachments"][0]["content"]["body"]
    assert title["wrap"]
    assert body["text"].endswith("[Open in Warren](https://w.example.org/p/1)")
    assert "[queue](name)" not in body["text"]


def test_teams_title_is_escaped_like_the_body(caught: CapturedRequests) -> None:
    name = "[a](http://example.org)"
    card = send_to(find_address("workflows"), caught, title=name, lines=(name,))
    title, body = card["attachments"][0]["content"]["body"]
    assert title["text"] == body["text"] != name


@all_cases(
    "domain", ["api.gov.powerplatform.microsoft.us", "api.high.powerplatform.microsoft.us", "api.appsplatform.us"]
)
def test_teams_in_a_government_cloud_gets_the_card(caught: CapturedRequests, domain: str) -> None:
    path = f"/powerautomate/automations/direct/workflows/{'a' * 32}/triggers/manual/paths/invoke?sig=hush"
    channel = services.create_channel(domain, "apprise", {"url": f"https://x.environment.{domain}{path}"})
    assert attempt_delivery(channel, MESSAGE, "k").is_delivered
    assert urlsplit(caught[-1][0]).hostname == f"x.environment.{domain}"


@pytest.mark.parametrize("scheme", ["slack", "workflows", "pagerduty", "jira", "discord"])
def test_retry_after_delays_the_next_attempt(caught: CapturedRequests, scheme: str) -> None:
    caught.status, caught.retry_after = 429, "120"
    with pytest.raises(DeliveryError) as raised:
        send_to(find_address(scheme), caught)
    assert (raised.value.result.again_ms, raised.value.result.is_refused) == (120_000, False)
    assert "rate limit" in raised.value.detail
    assert len(caught) == 1


@pytest.fixture
def pager(caught: CapturedRequests) -> Channel:
    return services.create_channel("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"}, fallback=True)


def deliver_events(pager: Channel, caught: CapturedRequests, at_ms: int) -> list[tuple[str, str]]:
    """Compose and deliver notifications at `at_ms`, and return each PagerDuty action and dedup key."""
    caught.clear()
    queue_notifications(at_ms)
    Notification.objects.exclude(next_try_ms=None).update(next_try_ms=at_ms - 60 * MINUTE)
    send_due_notifications(pager.pk)
    return [(one["event_action"], one["dedup_key"]) for one in (json.loads(body) for _, body in caught)]


def rename(rule: Rule, broker: Broker) -> None:
    Rule.objects.filter(pk=rule.pk).update(name="Bills wait")
    Broker.objects.filter(pk=broker.pk).update(name="mill")


def test_resolving_alerts_closes_their_incidents(caught: CapturedRequests, pager: Channel) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    first = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = opened = deliver_events(pager, caught, now - 29 * MINUTE)
    later = make_alerts(rule, shop, "b", fired_ms=now - 20 * MINUTE)
    [(_, other)] = deliver_events(pager, caught, now - 19 * MINUTE)
    assert opened == [("trigger", one)]
    assert one != other
    end_alerts(*first, *later, at_ms=now - MINUTE)
    assert deliver_events(pager, caught, now) == [("resolve", one), ("resolve", other)]


def test_repeated_channel_failure_opens_a_new_incident(caught: CapturedRequests, pager: Channel) -> None:
    mail, now, opened = make_webhook("mail"), now_ms(), []
    for at_ms in (now - 30 * MINUTE, now):
        for minute, since_ms in enumerate([at_ms - 9 * MINUTE, None, None]):
            Channel.objects.filter(pk=mail.pk).update(failing_since_ms=since_ms)
            check_faults(SystemKind.CHANNEL, at_ms + minute * MINUTE)
        opened += deliver_events(pager, caught, at_ms)
    assert [action for action, _ in opened] == ["trigger", "resolve"] * 2
    assert opened[0][1] == opened[1][1] != opened[2][1]


def test_incident_closes_after_rule_and_broker_are_renamed(caught: CapturedRequests, pager: Channel) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    alerts = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = deliver_events(pager, caught, now - 29 * MINUTE)
    rename(rule, shop)
    end_alerts(*alerts, at_ms=now - MINUTE)
    assert deliver_events(pager, caught, now) == [("resolve", one)]


def test_incidents_left_open_by_a_timeout_are_closed_later(
    caught: CapturedRequests, pager: Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    alerts = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = deliver_events(pager, caught, now - 29 * MINUTE)
    alerts += make_alerts(rule, shop, "b", fired_ms=now - 20 * MINUTE)
    [(_, other)] = deliver_events(pager, caught, now - 19 * MINUTE)
    end_alerts(*alerts, at_ms=now - 9 * MINUTE)
    with monkeypatch.context() as patch:
        patch.setattr(transport, "CLOSES_S", 0)
        assert deliver_events(pager, caught, now - 8 * MINUTE) == [("resolve", one)]
    make_alerts(rule, shop, "c", fired_ms=now - 2 * MINUTE)
    assert set(deliver_events(pager, caught, now)) > {("resolve", other)}
    assert not Notification.objects.exclude(next_try_ms=None).exists()


def test_trigger_and_resolve_events_share_a_deduplication_key(caught: CapturedRequests) -> None:
    over = msgspec.structs.replace(MESSAGE, status="resolved", title="Resolved: Orders wait (q on shop)")
    pager = services.create_channel("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"})
    for message in (MESSAGE, over):
        assert attempt_delivery(pager, message, "k").is_delivered
    events = [json.loads(body) for _, body in caught]
    assert [(one["event_action"], one["dedup_key"]) for one in events] == [
        ("trigger", "warren-7"),
        ("resolve", "warren-7"),
    ]


def test_opsgenie_alert_is_opened_and_closed(caught: CapturedRequests) -> None:
    """A different machine may close the alert, so no state is kept in files."""
    opsgenie = services.create_channel("o", "apprise", {"url": f"opsgenie://{'a' * 32}?region=eu"})
    for severity, priority in {"critical": "P1", "warning": "P3", "notice": "P5"}.items():
        caught.clear()
        assert attempt_delivery(opsgenie, msgspec.structs.replace(MESSAGE, severity=severity), "k").is_delivered
        [(address, body)] = caught
        assert address == "https://api.eu.opsgenie.com/v2/alerts"
        assert (json.loads(body)["priority"], json.loads(body)["alias"]) == (priority, "warren-7")
    caught.clear()
    assert attempt_delivery(opsgenie, msgspec.structs.replace(MESSAGE, status="resolved"), "k").is_delivered
    assert [address for address, _ in caught] == ["https://api.eu.opsgenie.com/v2/alerts/warren-7/close"]


def test_pagerduty_and_slack_payloads_contain_title_and_details(caught: CapturedRequests) -> None:
    pager = services.create_channel("p", "apprise", {"url": f"pagerduty://{'aB' * 16}"})
    slack = services.create_channel("s", "apprise", {"url": list(ADDRESSES)[1]})
    for channel in (pager, slack):
        assert attempt_delivery(channel, MESSAGE, "k").is_delivered
    event, post = (json.loads(body) for _, body in caught)
    assert event["routing_key"] == "aB" * 16
    assert event["payload"]["summary"] == "Critical: Orders wait (<!channel> on shop)"
    assert "time lag 794 s" in event["payload"]["custom_details"]["text"]
    assert post["text"].startswith("Critical: Orders wait")
    assert "time lag 794 s" in post["attachments"][0]["text"]


def test_long_messages_are_truncated(caught: CapturedRequests) -> None:
    lines = tuple(
        f"orders_paid_in_europe_{number:06} in shop on shop: time lag 794 s, above 300 s" for number in range(10)
    )
    link = "https://warren.example.org/alerts"
    long = msgspec.structs.replace(
        MESSAGE, title="Critical: 10 queues", lines=lines, note="Restart it. " * 200, link=link
    )
    pager = services.create_channel("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"})
    discord = services.create_channel("d", "apprise", {"url": f"discord://{'A' * 24}/{'B' * 64}"})
    for channel in (pager, discord):
        assert attempt_delivery(channel, long, "k").is_delivered
    event, post = (json.loads(body) for _, body in caught)
    assert event["payload"]["summary"] == "Critical: 10 queues"
    assert post["content"].startswith("Critical: 10 queues\r\norders_paid_in_europe_000000")
    assert len(post["content"]) <= 2000
    assert post["content"].endswith(link)
    assert event["links"] == [{"href": link}]


def test_service_rejection_is_reported_without_the_token(caught: CapturedRequests) -> None:
    channel = services.create_channel("s", "apprise", {"url": next(iter(ADDRESSES))})
    caught.status = 400
    tried = attempt_delivery(channel, MESSAGE, "k")
    assert tried.is_refused
    assert tried.detail.startswith("Slack did not accept the message: ")
    assert "TIiajkdnlazkcOXrIdevi7FQ" not in tried.detail
    caught.status = 503
    assert not attempt_delivery(channel, MESSAGE, "k").is_refused
