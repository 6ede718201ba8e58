"""Acknowledging and silencing problems, and the effect on notifications."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, AlertPhase, Channel
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.core.clock import now_ms
from brokers.findings.faults import ProblemIdentity
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import BrokerSilences
from brokers.problems.links import get_problem_url
from brokers.problems.tracking import track_problems
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import AuditEntry, Role
from dashboard.problems.queries.filters import LISTED_SINGLY
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.support import (
    fire_alert,
    get_problem_statuses,
    list_problem_rows,
    queue_without_consumers,
    store_poll,
)
from tests.support.builders import make_user, snapshot_queue
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
SILENCE = {"scope": "problem", "minutes": "60", "reason": "Known issue"}


@pytest.fixture
def mara() -> Client:
    return signed_in(make_user("mara", Role.OPERATOR))


def is_matched(silence, alert) -> bool:
    return bool(
        BrokerSilences([silence], alert.broker).find_silences_for_problem(get_problem_identity_for_alert(alert))
    )


def notify(minutes: int = 1) -> list[Alert]:
    """Return the alerts that are sent after some minutes."""
    if not Channel.objects.exists():
        make_webhook(fallback=True)
    at_ms = now_ms() + minutes * 60_000
    queue_notifications(at_ms)
    return list(Alert.objects.filter(recipients__sent_ms=at_ms))


def find_acknowledge_form(client: Client) -> tuple[str, dict[str, str]]:
    """Return the URL and the fields of the list's first Acknowledge button."""
    form = re.search(r'action="([^"]+/acknowledge[^"]*)">(.*?)</form>', read_html(client.get("/problems")))
    assert form
    return unescape(form[1]), dict(re.findall(r'name="(\w+)" value="([^"]*)"', form[2]))


def test_acknowledging_a_problem_stops_its_notifications(mara: Client) -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    alert = fire_alert(make_rule("Slow"), broker, "a", "orders")
    assert mara.post(*find_acknowledge_form(mara)).url == "/problems"
    assert not notify()
    assert "1 warning. 1 of 1 acknowledged." in Page.open(mara, "/problems").text
    assert 'Open <span class="n"><span data-live="page.open">1<' in mara.get("/problems").text
    [row] = list_problem_rows()
    mara.post(f"{row.url}/acknowledge", {"comment": "Rolling back"})
    # A colleague clicks the button on an outdated page.
    signed_in(make_user("leo", Role.OPERATOR)).post(f"{row.url}/acknowledge")
    assert re.search("Acknowledged by mara at .*“Rolling back”", Page.open(mara, row.url).text)
    mara.post(f"{row.url}/unacknowledge")
    assert notify() == [alert]
    assert get_problem_statuses() == {"Slow on orders": "unacknowledged"}
    assert AuditEntry.objects.filter(action__startswith="problem.", subject="orders", outcome="done").count() == 3


def test_group_that_was_listed_before_it_was_tracked_can_be_acknowledged(mara: Client) -> None:
    store_poll(*(queue_without_consumers("a", f"q{number}") for number in range(12)))
    form = find_acknowledge_form(mara)
    track_problems(now_ms() + 5_000)
    mara.post(*form)
    assert set(get_problem_statuses().values()) == {"acknowledged"}


def test_more_severe_alert_needs_a_new_acknowledgment(mara: Client) -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    mara.post(*find_acknowledge_form(mara))
    make_rule("Long", measure="ready", above=100)
    make_rule("Very long", measure="ready", above=1000, severity="critical")
    for ready, expected in (
        (500, {"Long on orders": "acknowledged"}),
        (5000, {"Very long on orders": "unacknowledged"}),
    ):
        store_poll(queue_without_consumers("a", "orders", ready), broker=broker)
        evaluate_rules(broker.pk)
        track_problems(now_ms())
        assert get_problem_statuses() == expected
    # A webhook also gets the first event of the alert that the acknowledgment covers.
    assert [alert.rule.name for alert in notify()] == ["Long", "Very long"]


def test_alert_that_fires_again_is_no_longer_acknowledged(mara: Client) -> None:
    broker, rule = (
        store_poll(queue_without_consumers("a", "orders", 500)),
        make_rule("Long", measure="ready", above=100),
    )
    fire_alert(rule, broker, "a", "orders")
    mara.post(*find_acknowledge_form(mara))
    Alert.objects.update(state=AlertPhase.ENDED, ended_ms=now_ms())
    evaluate_rules(broker.pk)
    assert len(notify()) == 1
    assert get_problem_statuses() == {"Long on orders": "unacknowledged"}


def test_acknowledging_ignores_critical_alerts_fired_after_page_load(mara: Client) -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    form = find_acknowledge_form(mara)
    critical = fire_alert(make_rule("Very slow", severity="critical"), broker, "a", "orders")
    mara.post(*form)
    assert notify() == [critical]
    assert get_problem_statuses() == {"Very slow on orders": "unacknowledged"}


def test_acknowledging_a_problem_leaves_the_suppressed_alerts_of_others_unacknowledged(mara: Client) -> None:
    detail = QueueDetail(type="classic", node="rabbit@one")
    broker = store_poll(
        snapshot_queue("a", "orders", detail=detail, ready=5, unacked=0, consumers=0),
        snapshot_queue("a", "mail", detail=detail, ready=1, consumers=1),
    )
    fire_alert(make_rule("Node down", kind="node", measure="running", below=1), broker, "", "rabbit@one")
    slow = make_rule("Slow")
    for name in ("orders", "mail"):
        fire_alert(slow, broker, "a", name)
    assert [alert.rule.name for alert in notify()] == ["Node down"]
    mara.post(f"{get_problem_url(ProblemIdentity(broker.pk, 'queue', 'a', 'orders', 'backlog'))}/acknowledge")
    assert get_problem_statuses() == {
        "Slow on orders": "acknowledged",
        "Node down on rabbit@one": "unacknowledged",
        "Slow on mail": "suppressed",
    }
    text = Page.open(mara, "/problems", status="suppressed").text
    assert "Caused by “Node down”" in text
    assert "if it outlasts its cause" in text


def test_acknowledging_a_suppressed_alert_stops_its_escalation(mara: Client) -> None:
    broker = store_poll(snapshot_queue("a", "mail", ready=1, consumers=1))
    alert = fire_alert(make_rule("Slow", severity="critical", escalate_to=["on-call"]), broker, "a", "mail")
    assert notify() == [alert]
    url = list_problem_rows()[0].url
    fire_alert(make_rule("Node down", kind="node", measure="running", below=1), broker, "", "rabbit@one")
    mara.post(f"{url}/acknowledge")
    assert alert not in notify(20)
    mara.post(f"{url}/unacknowledge")
    assert notify(21) == [alert]


def test_silencing_a_problem_does_not_silence_more_severe_alerts(mara: Client) -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    mara.post(f"{list_problem_rows()[0].url}/silence", SILENCE)
    fire_alert(make_rule("Slow"), broker, "a", "orders")
    assert get_problem_statuses() == {"Slow on orders": "silenced"}
    critical = fire_alert(make_rule("Very slow", severity="critical"), broker, "a", "orders")
    assert get_problem_statuses() == {"Very slow on orders": "unacknowledged"}
    assert notify() == [critical]


@pytest.mark.parametrize("name", ["orders ", "  a[1]* \n"])
def test_silence_covers_only_one_problem_by_default(mara: Client, name: str) -> None:
    broker = store_poll(queue_without_consumers("a", name, 50), queue_without_consumers("a", "orders"))
    slow, unacked = make_rule("Slow"), make_rule("Unacked", measure="unacked")
    alerts = [
        fire_alert(slow, broker, "a", name),
        fire_alert(unacked, broker, "a", name),
        fire_alert(slow, broker, "a", "orders"),
    ]
    url = f"{list_problem_rows()[0].url}/silence"
    assert re.search(r'name="scope" value="problem" checked', mara.get(url).text)
    assert mara.post(url, SILENCE).status_code == 302
    silence = Silence.objects.get()
    assert [is_matched(silence, alert) for alert in alerts] == [True, False, False]
    assert [title for title, status in get_problem_statuses().items() if status == "silenced"] == [f"Slow on {name}"]
    mara.post(f"/alerts/silences/{silence.pk}/end")
    assert "silenced" not in get_problem_statuses().values()


def test_silence_can_cover_a_whole_object_or_vhost(mara: Client) -> None:
    broker = store_poll(
        queue_without_consumers("a", "orders", 50),
        queue_without_consumers("a", "mail"),
        queue_without_consumers("b", "orders"),
    )
    fire_alert(make_rule("Unacked", measure="unacked"), broker, "a", "orders")
    url = f"{list_problem_rows()[0].url}/silence"
    for scope, remaining in (("object", [("a", "mail"), ("b", "orders")]), ("vhost", [("b", "orders")])):
        mara.post(url, SILENCE | {"scope": scope})
        assert [row.problem.fault[2:4] for row in list_problem_rows()] == remaining
    overview = Page.open(mara, f"/brokers/{broker.pk}", vhost="a").text
    assert "3 silenced problems" in overview
    assert "No problems" not in overview
    silences = Page.open(mara, f"/brokers/{broker.pk}/silenced", vhost="a").text
    assert "All problems on orders in a on shop" in silences
    assert "No silences" in Page.open(mara, f"/brokers/{broker.pk}/silenced", vhost="b").text


def test_silencing_a_queue_does_not_silence_an_exchange(mara: Client) -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    mara.post(f"{list_problem_rows()[0].url}/silence", SILENCE | {"scope": "object"})
    silence, rule = Silence.objects.get(), make_rule("Slow")
    alerts = [
        Alert(rule=rule, broker=broker, kind=kind, vhost="a", object="orders", severity="warning")
        for kind in ("queue", "exchange")
    ]
    assert [is_matched(silence, alert) for alert in alerts] == [True, False]
    # Silences by pattern have no kind.
    silence.kind = ""
    assert [is_matched(silence, alert) for alert in alerts] == [True, True]


def test_invalid_silence_shows_the_error_at_its_field(mara: Client) -> None:
    store_poll(queue_without_consumers("a", "orders"))
    for wrong, error in (
        ({"reason": " "}, "Enter a reason."),
        ({"minutes": "custom"}, "Enter a date and time."),
        ({"minutes": "custom", "ends": "2000-01-01T00:00"}, "The end must be in the future"),
        ({"scope": "broker"}, "Use one of these scopes"),
    ):
        response = mara.post(f"{list_problem_rows()[0].url}/silence", SILENCE | wrong)
        assert (response.status_code, error in response.text) == (422, True), wrong
    assert not Silence.objects.exists()


def test_action_on_a_row_affects_only_its_problems(mara: Client) -> None:
    queues = [queue_without_consumers("a", f"q{number}", 10 + number) for number in range(LISTED_SINGLY + 1)]
    broker = store_poll(*queues, queue_without_consumers("b", "other", 1))
    group, _ = list_problem_rows()
    assert (group.object, group.detail) == ("6 queues", "q5: 15 messages waiting.")
    assert mara.get(group.url).text.count('class="what__t"') == 6
    mara.post(*find_acknowledge_form(mara))
    assert list(get_problem_statuses().values()) == ["acknowledged"] * 6 + ["unacknowledged"]
    group, _ = list_problem_rows()
    mara.post(f"{group.action_base_url}/silence{group.action_query_string}", SILENCE)
    store_poll(*queues, queue_without_consumers("a", "new"), broker=broker)
    assert [row.object for row in list_problem_rows()] == ["new"]


def test_pages_have_one_silenced_status_and_the_api_keeps_its_own(mara: Client) -> None:
    store_poll(queue_without_consumers("a", "orders", 50), queue_without_consumers("a", "mail"))
    list_problem_rows()
    for period in ("time", "worse"):
        Page.open(mara, "/problems").follow("Silence…").press("Silence", period=period, reason="Known")
    listed = Page.open(mara, "/silenced").follow("2 problems are silenced now.").text
    assert ("orders" in listed, "mail" in listed) == (True, True)
    for status, name in (("silenced", "orders"), ("expected", "mail")):
        assert [one["name"] for one in mara.get("/api/v1/problems", {"status": status}).json()["items"]] == [name]
    assert mara.get("/problems?status=resolved&vhost=a").url == "/history?vhost=a"
