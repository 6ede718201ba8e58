"""Histories that the model test rarely generates, or whose result it doesn't judge."""

import csv
import io

import pytest

from brokers.alerts.models import Channel
from brokers.alerts.tasks import tidy
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.findings.silences.models import Silence, Until
from brokers.findings.system import SystemKind
from dashboard.accounts.models import Role
from dashboard.problems.system import self_check
from tests.problems.lifecycle.site import DETECTED, QUEUES, Site
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

RULE = {"above": 5, "severity": "warning", "exclude": [], "enabled": True}
ORDERS, MAIL = QUEUES


@pytest.fixture
def site(clock, receiver):
    site = Site(clock, receiver)
    site.save_rule("Long", RULE, is_file=False)
    return site


def hold(site, seconds, depth, consumers=1, queues=(ORDERS,)) -> None:
    for queue in queues:
        site.set_queue(queue, depth, consumers)
    site.wait(seconds, 60)


def acknowledge(site) -> None:
    [problem] = site.list_problems()
    site.call("POST", f"/brokers/{site.broker.pk}/problems/{problem['key']}/acknowledge", {})


def read_timeline(site) -> list[str]:
    pages = (site.call("GET", f"/timeline?type={name}") for name in ("problems", "alerts"))
    return [event["title"] for page in pages for event in page["items"]]


def read_export(site, query="") -> list[dict[str, str]]:
    response = site.api.call("GET", f"/problems.csv?recommendation=false&{query}", None)
    return list(csv.DictReader(io.StringIO(response.getvalue().decode("utf-8-sig"))))


@pytest.mark.parametrize("pause_s", [0, 400])
def test_flapping_warning_leaves_a_critical_alert_acknowledged(site, pause_s):
    site.save_rule("Long", RULE | {"severity": "critical", "escalate_to": ["pay"]}, is_file=False)
    site.save_rule("Huge", RULE | {"above": 1000}, is_file=False)
    hold(site, 120, 2000)
    acknowledge(site)
    hold(site, 960, 600)
    site.restart(pause_s)
    hold(site, 120, 2000)
    assert [one["status"] for one in site.list_problems()] == ["acknowledged"]
    assert {one.channel for one in site.received} == {"ops"}


def test_alert_that_ended_earlier_stays_unacknowledged(site):
    site.save_rule("Huge", RULE | {"above": 1000}, is_file=False)
    hold(site, 120, 2000)
    hold(site, 300, 600)
    acknowledge(site)
    assert [one["acknowledged_at"] for one in site.call("GET", "/alerts?state=ended")["items"]] == [None]


def test_acknowledged_alert_that_never_fires_is_not_in_history(site):
    site.save_rule("Long", RULE | {"for": "10m"}, is_file=False)
    hold(site, 60, 600)
    [alert] = site.call("GET", "/alerts")["items"]
    assert site.call("POST", f"/alerts/{alert['id']}/acknowledge", {})["acknowledged_at"]
    hold(site, 60, 600)
    hold(site, 180, 0)
    assert site.list_problems("status=resolved") == []


def test_resolution_arrives_if_an_outage_ends_just_after_its_attempt(site):
    hold(site, 600, 600)
    site.set_status("ops", 404)
    hold(site, 180, 0)
    hold(site, 360, 600, queues=[MAIL])
    site.recover_after_request("ops")
    site.wait(1800, 120)
    assert [one.status for one in site.received if one.subject == ("Long", ORDERS)] == ["firing", "resolved"]


def test_resolution_of_several_queues_links_to_their_time_in_history(site):
    hold(site, 120, 600, queues=QUEUES)
    hold(site, 240, 0, queues=QUEUES)
    [link] = {one.link for one in site.received if one.status == "resolved"}
    site.clock.advance(60 * 86_400)
    page = Page.open(signed_in(make_user(None, Role.VIEWER)), link.removeprefix("https://warren.example.org"))
    assert all(queue in page.text for queue in QUEUES)


def test_damaged_acknowledgment_stops_no_other_problem(site):
    hold(site, 60, 600)
    acknowledge(site)
    Occurrence.objects.update(acknowledged_severity="damaged")
    hold(site, 420, 600, queues=[MAIL])
    assert ("Long", MAIL) in {one.subject for one in site.received}


def test_timeline_keeps_the_problem_of_a_deleted_rule(site):
    hold(site, 120, 600)
    site.delete_rule("Long")
    site.wait(180)
    assert read_timeline(site) == ["Long"]


def test_symptom_that_follows_an_alert_names_the_problem_everywhere(site):
    hold(site, 240, 600)
    hold(site, 300, 600, consumers=0)
    [problem], [row] = site.list_problems(), read_export(site)
    assert row["symptom_started_at"][:19] == problem["symptom_started_at"][:19] != problem["started_at"][:19]
    assert row["title"] == problem["title"]
    hold(site, 300, 0)
    assert [one["title"] for one in site.list_problems("status=resolved")] == [DETECTED]
    assert {DETECTED, "Alert rule fired: Long"} <= set(read_timeline(site))


def test_system_problem_is_sent_again_if_it_gets_worse_and_is_exported(site, monkeypatch):
    def check(*severities):
        found = [Finding(kind="backup", code="1", label="a", title="No backup", severity=one) for one in severities]
        monkeypatch.setitem(self_check.DETECTORS, SystemKind.BACKUP, lambda _: found)
        site.clock.advance(90)
        self_check.check_faults(SystemKind.BACKUP, site.clock.now_ms)
        return site.call("GET", "/system/problems")["items"]

    [problem] = check(Severity.WARNING)
    site.call("POST", f"/system/problems/{problem['id']}/acknowledge", {})
    assert [one["status"] for one in check(Severity.WARNING) + check(Severity.CRITICAL)] == [
        "acknowledged",
        "unacknowledged",
    ]
    site.wait(30)
    assert [one.severity for one in site.received] == ["warning", "critical"]
    assert [len(check()), len(check())] == [1, 0]
    assert [(row["title"], row["status"]) for row in read_export(site, "from=now-1h&q=backup")] == [
        ("No backup", "resolved")
    ]


def test_silence_is_deleted_after_its_failure_group(site):
    Silence.objects.create(until=Until.UNDONE, broker=site.broker, created_ms=site.clock.now_ms)
    site.clock.advance(2 * 86_400)
    tidy()
    assert not Silence.objects.filter(until=Until.UNDONE).exists()


def test_new_owner_of_an_acknowledged_problem_is_notified_once(site):
    hold(site, 120, 600)
    acknowledge(site)
    site.wait(60)
    site.set_owner(ORDERS, "pay")
    site.wait(900, 60)
    assert [(one.channel, one.status) for one in site.received] == [("ops", "firing"), ("pay", "firing")]
    assert [one["status"] for one in site.list_problems()] == ["acknowledged"]


def test_problem_that_is_silenced_until_it_gets_worse_stays_one_open_problem(site):
    site.delete_rule("Long")
    hold(site, 300, 50, consumers=0)
    acknowledge(site)
    [before] = site.list_problems()
    site.call("POST", f"/brokers/{site.broker.pk}/problems/{before['key']}/expect", {"reason": "Known"})
    site.wait(180)
    assert [one["status"] for one in site.list_problems("from=now-1h")] == ["expected"]
    hold(site, 420, 60_000, consumers=0)
    [after] = site.list_problems("from=now-1h")
    assert (after["status"], after["started_at"]) == ("unacknowledged", before["started_at"])
    assert [one.status for one in site.received] == ["firing", "resolved", "firing"]


def test_saving_a_channel_after_a_failed_test_shows_no_delivery(site):
    site.set_status("ops", 404)
    channel = Channel.objects.get(name="ops")
    site.api.call("POST", f"/alerts/channels/{channel.pk}/test", {})
    admin = signed_in(make_user(None, Role.ADMINISTRATOR))
    assert "Failing since" in Page.open(admin, "/settings/notifications").text
    assert "Last delivery" not in Page.open(admin, f"/settings/notifications/{channel.pk}").press("Save").text


def test_alert_is_not_older_than_its_rule(site):
    hold(site, 60, 0)
    site.delete_rule("Long")
    hold(site, 300, 600)
    created_ms = site.clock.now_ms
    site.save_rule("Huge", RULE, is_file=False)
    site.wait(90)
    assert [one.fired_ms - created_ms for one in site.received] == [30_000]
