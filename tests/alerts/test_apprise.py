"""Public services by Apprise: nothing is sent here, the calls are caught where they would leave."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec
import pytest
import requests

from brokers.alerts.channels import services
from brokers.alerts.channels.apprise import transport
from brokers.alerts.channels.apprise.services import SERVICES, service_of
from brokers.alerts.channels.form import FormError
from brokers.alerts.delivery import attempt, deliver_due
from brokers.alerts.message import Message
from brokers.alerts.models import Channel, Notification, Rule
from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard.notifying.compose import compose
from tests.alerts.rows import end_alerts, make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.cases import all_cases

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
)
ADDRESSES = {
    "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ/?redirect=yes": "hooks.slack.com",
    "https://hooks.slack.com/services/T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ": "hooks.slack.com",
    "workflows://prod-1.westeurope.logic.azure.com:443/643e69f83c8944438d68119179a10a64/sig/": (
        "prod-1.westeurope.logic.azure.com"
    ),
    f"pagerduty://{'a' * 32}@{'b' * 20}": "events.pagerduty.com",
    f"opsgenie://{'a' * 32}": "api.opsgenie.com",
    f"tgram://123456789:AAG-{'a' * 31}/12315544/": "api.telegram.org",
    f"discord://{'A' * 24}/{'B' * 64}": "discord.com",
    f"https://discord.com/api/webhooks/{'1' * 18}/{'B' * 64}": "discord.com",
    f"pover://{'u' * 30}@{'t' * 30}": "api.pushover.net",
    "gchat://workspace/key/token": "chat.googleapis.com",
    f"webex://{'a' * 80}": "api.ciscospark.com",
}


class Caught(list[tuple[str, Any]]):
    """Calls that would have left: URL and body."""

    status = 200


@pytest.fixture
def caught(monkeypatch: pytest.MonkeyPatch, settings: Any, tmp_path: Path) -> Caught:
    settings.WARREN_DATA_DIR = tmp_path
    found = Caught()

    def request(_session: Any, method: str, url: str, **options: Any) -> requests.Response:
        assert not options.get("allow_redirects")
        found.append((url, options.get("data") or options.get("json")))
        answer = requests.Response()
        answer.status_code = found.status
        answer._content = b"ok" if "hooks.slack.com" in url else b'{"requestId": "r1"}'
        return answer

    monkeypatch.setattr(requests.sessions.Session, "request", request)
    return found


def test_each_service_has_a_fixed_host(caught: Caught) -> None:
    assert {service_of(address) for address in ADDRESSES} == set(SERVICES)
    for number, (address, host) in enumerate(ADDRESSES.items()):
        caught.clear()
        channel = services.create(f"c{number}", "apprise", {"url": address})
        assert attempt(channel, MESSAGE, "k").sentence == f"{services.receiver(channel)} accepted the message."
        assert {urlsplit(url).hostname for url, _ in caught} == {host}
        assert "@everyone" not in str(caught)


@all_cases(
    "address",
    [
        "json://127.0.0.1/x",
        "mailto://a:b@example.org",
        "https://example.org/hook",
        "workflows://example.org/643e69f83c8944438d68119179a10a64/sig/",
        "workflows://logic.azure.com.example.org/643e69f83c8944438d68119179a10a64/sig/",
        "workflows://prod-1.westeurope.logic.azure.com:99999/x",
        "dbus://",
    ],
)
def test_it_takes_no_service_whose_host_somebody_chooses(address: str) -> None:
    with pytest.raises(FormError, match="Enter a URL for Slack, Microsoft Teams"):
        services.create("c", "apprise", {"url": address})
    with pytest.raises(FormError, match="This Slack URL is incomplete"):
        services.create("c", "apprise", {"url": "https://hooks.slack.com/services/T1"})


@pytest.fixture
def pager(caught: Caught) -> Channel:
    return services.create("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"}, fallback=True)


def tell(pager: Channel, caught: Caught, at_ms: int) -> list[tuple[str, str]]:
    """Write and deliver what is to be told at a moment; return what PagerDuty is to do with which incident."""
    caught.clear()
    compose(at_ms)
    Notification.objects.exclude(next_try_ms=None).update(next_try_ms=at_ms - 60 * MINUTE)
    deliver_due(pager.pk)
    return [(one["event_action"], one["dedup_key"]) for one in (json.loads(body) for _, body in caught)]


def rename(rule: Rule, broker: Broker) -> None:
    """Give a rule and a broker other names."""
    Rule.objects.filter(pk=rule.pk).update(name="Bills wait")
    Broker.objects.filter(pk=broker.pk).update(name="mill")


def test_each_message_opens_an_incident_and_the_end_closes_all(caught: Caught, pager: Channel) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    first = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = opened = tell(pager, caught, now - 29 * MINUTE)
    later = make_alerts(rule, shop, "b", fired_ms=now - 20 * MINUTE)
    [(_, other)] = tell(pager, caught, now - 19 * MINUTE)
    assert opened == [("trigger", one)]
    assert one != other
    end_alerts(*first, *later, at_ms=now - MINUTE)
    assert tell(pager, caught, now) == [("resolve", one), ("resolve", other)]


def test_each_report_of_a_failing_channel_opens_an_incident(caught: Caught, pager: Channel) -> None:
    mail, now, opened = make_webhook("mail"), now_ms(), []
    for at_ms in (now - 30 * MINUTE, now):
        Channel.objects.filter(pk=mail.pk).update(failing_since_ms=at_ms - 9 * MINUTE, failure_told_ms=None)
        opened += tell(pager, caught, at_ms)
    assert [action for action, _ in opened] == ["trigger", "trigger"]
    assert len(set(opened)) == 2


def test_the_end_closes_the_incident_after_its_rule_and_broker_were_renamed(caught: Caught, pager: Channel) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    alerts = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = tell(pager, caught, now - 29 * MINUTE)
    rename(rule, shop)
    end_alerts(*alerts, at_ms=now - MINUTE)
    assert tell(pager, caught, now) == [("resolve", one)]


def test_the_end_closes_an_incident_that_an_earlier_version_opened(caught: Caught, pager: Channel) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    alerts = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    compose(now - 29 * MINUTE)
    old = Notification.objects.get()
    del old.message["incidents"]
    old.save()
    assert tell(pager, caught, now - 28 * MINUTE) == [("trigger", "Orders wait on shop")]
    rename(rule, shop)
    end_alerts(*alerts, at_ms=now - MINUTE)
    assert tell(pager, caught, now) == [("resolve", "Orders wait on shop")]


def test_incidents_that_one_try_did_not_close_are_closed_by_the_next(
    caught: Caught, pager: Channel, monkeypatch: pytest.MonkeyPatch
) -> None:
    rule, shop, now = make_rule("Orders wait"), make_broker("shop"), now_ms()
    alerts = make_alerts(rule, shop, "a", fired_ms=now - 30 * MINUTE)
    [(_, one)] = tell(pager, caught, now - 29 * MINUTE)
    alerts += make_alerts(rule, shop, "b", fired_ms=now - 20 * MINUTE)
    [(_, other)] = tell(pager, caught, now - 19 * MINUTE)
    end_alerts(*alerts, at_ms=now - 9 * MINUTE)
    with monkeypatch.context() as patch:
        patch.setattr(transport, "CLOSES_S", 0)
        assert tell(pager, caught, now - 8 * MINUTE) == [("resolve", one)]
    make_alerts(rule, shop, "c", fired_ms=now - 2 * MINUTE)
    assert set(tell(pager, caught, now)) > {("resolve", other)}
    assert not Notification.objects.exclude(next_try_ms=None).exists()


def test_an_end_closes_the_incident_that_the_beginning_opened(caught: Caught) -> None:
    over = msgspec.structs.replace(MESSAGE, status="resolved", title="Resolved: Orders wait (q on shop)")
    pager = services.create("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"})
    for message in (MESSAGE, over):
        assert attempt(pager, message, "k").is_delivered
    events = [json.loads(body) for _, body in caught]
    assert [(one["event_action"], one["dedup_key"]) for one in events] == [
        ("trigger", "Orders wait on shop"),
        ("resolve", "Orders wait on shop"),
    ]


def test_opsgenie_closes_by_alias_and_knows_who_is_to_be_called(caught: Caught) -> None:
    """Another machine than the one that opened an alert may close it: nothing is kept in files."""
    opsgenie = services.create("o", "apprise", {"url": f"opsgenie://{'a' * 32}?region=eu"})
    for severity, priority in {"critical": "P1", "warning": "P3", "notice": "P5"}.items():
        caught.clear()
        assert attempt(opsgenie, msgspec.structs.replace(MESSAGE, severity=severity), "k").is_delivered
        [(address, body)] = caught
        assert address == "https://api.eu.opsgenie.com/v2/alerts"
        assert (json.loads(body)["priority"], json.loads(body)["alias"]) == (priority, "Orders wait on shop")
    caught.clear()
    assert attempt(opsgenie, msgspec.structs.replace(MESSAGE, status="resolved"), "k").is_delivered
    assert [address for address, _ in caught] == [
        "https://api.eu.opsgenie.com/v2/alerts/Orders%20wait%20on%20shop/close"
    ]


def test_pagerduty_gets_a_brief_summary_and_slack_a_text(caught: Caught) -> None:
    pager = services.create("p", "apprise", {"url": f"pagerduty://{'aB' * 16}"})
    slack = services.create("s", "apprise", {"url": list(ADDRESSES)[1]})
    for channel in (pager, slack):
        assert attempt(channel, MESSAGE, "k").is_delivered
    event, post = (json.loads(body) for _, body in caught)
    assert event["routing_key"] == "aB" * 16
    assert event["payload"]["summary"] == "Critical: Orders wait (<!channel> on shop)"
    assert "time lag 794 s" in event["payload"]["custom_details"]["text"]
    assert post["text"].startswith("Critical: Orders wait")
    assert "time lag 794 s" in post["attachments"][0]["text"]


def test_it_cuts_what_is_too_long_for_a_service(caught: Caught) -> None:
    lines = tuple(
        f"orders_paid_in_europe_{number:06} in shop on shop: time lag 794 s, above 300 s" for number in range(10)
    )
    link = "https://warren.example.org/alerts"
    long = msgspec.structs.replace(
        MESSAGE, title="Critical: 10 queues", lines=lines, note="Restart it. " * 200, link=link
    )
    pager = services.create("p", "apprise", {"url": f"pagerduty://{'a' * 32}@{'b' * 20}"})
    discord = services.create("d", "apprise", {"url": f"discord://{'A' * 24}/{'B' * 64}"})
    for channel in (pager, discord):
        assert attempt(channel, long, "k").is_delivered
    event, post = (json.loads(body) for _, body in caught)
    assert event["payload"]["summary"] == "Critical: 10 queues"
    assert post["content"].startswith("Critical: 10 queues\r\norders_paid_in_europe_000000")
    assert 1950 < len(post["content"]) <= 2000
    assert event["links"] == [{"href": link}]


def test_it_says_why_a_service_took_nothing(caught: Caught) -> None:
    channel = services.create("s", "apprise", {"url": next(iter(ADDRESSES))})
    caught.status = 400
    tried = attempt(channel, MESSAGE, "k")
    assert tried.is_refused
    assert tried.sentence.startswith("Slack did not accept the message: ")
    assert "TIiajkdnlazkcOXrIdevi7FQ" not in tried.sentence
    caught.status = 503
    assert not attempt(channel, MESSAGE, "k").is_refused
