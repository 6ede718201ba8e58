"""Problems notify their owners without a rule."""

import re

import pytest

from brokers.alerts.models import Channel
from brokers.core.severity import Severity
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.silences.periods import create_silence
from brokers.notifications.channels.alertmanager import build_alerts
from brokers.polling.models import BrokerEvent
from brokers.problems.links import get_problem_url
from brokers.teams.models import Team
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.rights import Role
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import Cluster, create_teams
from tests.support.builders import make_user
from tests.support.warren.detectors import store_findings
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate

NO_CONSUMERS = "Warning: No consumers (pay.a on shop)"


@pytest.fixture
def cluster(db, clock) -> Cluster:
    cluster = Cluster(clock)
    cluster.faults["pay.a"] = "stopped"
    return cluster


@pytest.fixture
def admin(db):
    return signed_in(make_user("ada", Role.ADMINISTRATOR))


def get_url(cluster: Cluster) -> str:
    return get_problem_url(ProblemIdentity(cluster.broker.pk, "queue", "/", "pay.a", "backlog"))


def test_one_channel_gets_the_evidence_the_deploy_and_advice(cluster, clock):
    make_webhook()
    Annotation.objects.create(
        at_ms=clock.now_ms, text="pay-worker v42", kind="deploy", broker=cluster.broker, vhost="/"
    )
    assert cluster.run(120) == {}
    [firing] = cluster.run(30)["on-call"]
    assert firing.title == NO_CONSUMERS
    for part in ("50 messages waiting", "30 s before", "pay-worker v42", "Start the application"):
        assert part in firing.text
    cluster.faults.clear()
    [resolved] = cluster.run(90)["on-call"]
    assert (resolved.title, resolved.incidents) == ("Resolved: No consumers (pay.a on shop)", firing.incidents)
    assert "Start the application" not in resolved.text
    assert resolved.objects[0].alert == firing.objects[0].alert < 0
    assert [one["labels"] for one in build_alerts(resolved, 0)] == [one["labels"] for one in build_alerts(firing, 0)]


def test_new_owner_does_not_restart_the_delay(cluster):
    make_webhook("ops", fallback=True)
    assert cluster.run(120) == {}
    Team.objects.create(name="Pay", queues=[{"name": "pay.*"}], notify=[make_webhook("pay").name])
    assert cluster.run_for_titles(30) == {"pay": [NO_CONSUMERS]}


def test_restarts_do_not_notify(cluster):
    make_webhook()
    for fault in ("stopped", "ok") * 2:
        cluster.faults["pay.a"] = fault
        assert cluster.run(90) == {}


def test_worse_fault_notifies_again_and_nothing_is_called_resolved(cluster):
    create_teams()
    for fault, title in (
        ("slow", "Warning: Falling behind"),
        ("stopped", "Warning: No consumers"),
        ("losing", "Critical: Full and losing messages"),
    ):
        cluster.faults["pay.a"] = fault
        assert cluster.run_for_titles(180, 60) == {"pay": [f"{title} (pay.a on shop)"]}
    cluster.faults.clear()
    assert [one.status for one in cluster.run(360, 60)["pay"]] == ["resolved"] * 3


def test_lower_severity_is_no_recovery_but_its_return_notifies(cluster):
    make_webhook()
    for fault, expected in (("alarm", ["firing"]), ("high", []), ("alarm", ["firing"]), ("", ["resolved"])):
        cluster.faults = {"a": fault}
        assert [one.status for one in cluster.run(300, 60).get("on-call", [])] == expected


def test_loss_that_leaves_a_backlog_has_not_ended_and_notifies_when_it_returns(cluster):
    make_webhook()
    received = []
    for fault in ("losing", "slow", "losing"):
        cluster.faults = {"other.a": fault}
        received += cluster.run(480 if fault == "slow" else 240, 60)["on-call"]
    assert [one.title.split(":")[0] for one in received] == ["Critical", "Warning", "Critical"]


def test_old_threshold_alert_does_not_hide_a_crash_or_its_deploy(cluster, clock):
    make_webhook(fallback=True)
    make_rule("Long", measure="ready", above=10)
    cluster.faults["pay.a"] = "slow"
    assert [one.rule for one in cluster.run(240, 60)["on-call"]] == ["Long"]
    Annotation.objects.create(at_ms=clock.now_ms, text="v42", kind="deploy", broker=cluster.broker, vhost="/")
    cluster.faults["pay.a"] = "stopped"
    [message] = cluster.run(180, 60)["on-call"]
    assert (message.title, "v42" in message.text) == (NO_CONSUMERS, True)


def test_resolved_problem_still_says_why_it_was_not_sent(cluster, clock, admin):
    make_webhook()
    create_silence(reason="Deploy", ends_ms=clock.now_ms + 900_000, by_whom="ada")
    cluster.run(60, 60)
    cluster.faults.clear()
    assert cluster.run(180, 60) == {}
    assert "because the problem was silenced" in Page.open(admin, get_url(cluster)).text


def test_node_outage_is_not_resolved_again_when_its_queue_recovers_later(db, clock):
    create_teams()
    cluster = Cluster(clock, ("pay.a",))
    cluster.faults["a"] = "down"
    cluster.run(150)
    cluster.faults = {"pay.a": "stopped"}
    assert "Resolved: Node down (rabbit@a on shop)" in cluster.run_for_titles(600, 60)["pay"]
    cluster.faults.clear()
    ended = {one.title: one.rule for one in cluster.run(600, 60)["pay"]}
    # Receivers match a resolution by its rule.
    assert ended["Resolved: Queue down (pay.a on shop)"] == "Node down"
    assert not [title for title in ended if "Node down" in title]


@pytest.mark.parametrize(
    ("node", "down_s", "expected"),
    [("down", 0, ["Warning: No consumers (ship.b on shop)"]), ("down", 3600, []), ("ok", 0, [])],
)
def test_consumer_that_died_with_a_node_notifies_after_one_minute(db, clock, node, down_s, expected):
    create_teams()
    cluster = Cluster(clock, ("ship.b",))
    cluster.run(7200, 3600)
    BrokerEvent.objects.create(broker=cluster.broker, kind="node_down", at_ms=clock.now_ms - 1000 * down_s)
    cluster.faults = {"a": node, "ship.b": "stopped"}
    assert cluster.run_for_titles(120).get("ship", []) == expected


def test_node_that_keeps_restarting_does_not_hide_a_stall(db, clock):
    create_teams()
    cluster = Cluster(clock, ("ship.b",))
    cluster.run(7200, 3600)
    cluster.faults = {"ship.b": "stalled"}
    sent = []
    for _ in range(10):
        BrokerEvent.objects.create(broker=cluster.broker, kind="node_restarted", at_ms=clock.now_ms + 60_000)
        sent.append(cluster.run_for_titles(60, 60).get("ship", []))
    assert not any(sent[:5])
    assert ["Warning: Stalled (ship.b on shop)"] in sent


def test_down_node_is_one_notification_per_affected_team(db, clock):
    create_teams()
    cluster = Cluster(clock, ("pay.a", "pay.refunds.a", "ship.b", "other.a"))
    cluster.faults["a"] = "down"
    received = cluster.run(150)
    assert {name: [one.title for one in own] for name, own in received.items()} == {
        name: ["Critical: Node down (rabbit@a on shop)"] for name in ("ops", "pay")
    }
    assert "Affected queues: pay.a, pay.refunds.a." in received["pay"][0].text
    assert "other.a" not in received["pay"][0].text
    cluster.faults["ship.b"] = "losing"
    assert cluster.run_for_titles(120) == {"ship": ["Critical: Full and losing messages (ship.b on shop)"]}


def test_alarm_reaches_every_team_and_explains_a_later_stall(cluster, admin):
    create_teams()
    cluster.faults = {"b": "alarm"}
    received = cluster.run(60)
    assert received.keys() == {"ops", "pay", "ship"}
    assert "used, limit" in received["pay"][0].text
    cluster.faults["pay.a"] = "stalled"
    assert cluster.run(180, 60) == {}
    assert "Not sent to “pay”, which already got “Memory alarm”." in Page.open(admin, get_url(cluster)).text
    del cluster.faults["b"]
    assert cluster.run_for_titles(240, 60)["pay"][-1] == "Warning: Stalled (pay.a on shop)"


def test_application_leaving_is_one_notification(cluster):
    create_teams()
    cluster.run(60)
    cluster.faults["pay.b"] = "stopped"
    assert cluster.run_for_titles(240, 60) == {
        "pay": ["Warning: No consumers: pay-worker stopped consuming (2 queues on shop)"]
    }


def test_incident_outlasts_its_first_queue_and_its_silence_skips_later_problems(db, clock, admin):
    cluster = Cluster(clock, ("pay.a", "pay.b", "pay.c", "pay.d"))
    cluster.faults = dict.fromkeys(cluster.queues[:3], "stopped")
    cluster.run(60)
    url = f"{admin.get('/problems').context['page'].rows[0].action_base_url}/silence"
    hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="(.*?)"', admin.get(url).text))
    cluster.faults |= {"pay.a": "ok", "pay.d": "stopped"}
    cluster.run(30)
    admin.post(url, hidden | {"scope": "problem", "minutes": "60", "reason": "Deploy"})
    cluster.run(30)
    assert [problem.fault.name for problem in cluster.problems.active] == ["pay.d"]


@pytest.mark.parametrize(("kind", "repeated"), [("slack", []), ("webhook", ["Backlog without consumers", "Long"])])
def test_rules_repeat_a_queues_problem_only_for_programs(cluster, kind, repeated):
    create_teams()
    Channel.objects.update(kind=kind)
    common = {"for_ms": 240_000, "notify_owners": True}
    make_rule("Backlog without consumers", measure="consumer_state", states=["stopped"], **common)
    make_rule("Long", measure="ready", above=10, note="Call Ada.", **common)
    messages = {one.rule: one for one in cluster.run(420, 60)["pay"]}
    assert set(messages) == {"No consumers", *repeated}
    if repeated:
        for part in ("Detected on pay.a: No consumers", "Start the application", "Call Ada."):
            assert part in messages["Long"].text


def test_problem_of_a_user_goes_to_the_owner_of_its_queues_and_escalates(cluster):
    make_webhook("pager")
    create_teams(escalate_to=["pager"], escalate_after_ms=120_000)
    cluster.faults.clear()
    for detector, code, title in (
        ("narrowing", "permissions.refused_after_change", "Access refused"),
        ("permissions", "permissions.1f", "Full permissions"),
    ):
        finding = Finding(
            code=code,
            kind="user",
            vhost="/",
            name="billing",
            severity=Severity.CRITICAL,
            title=title,
            queues=(("/", "pay.b"),),
            delay_ms=0,
        )
        store_findings(cluster.broker, detector, finding)
    assert cluster.run_for_titles(60) == {"pay": ["Critical: Access refused (billing on shop)"]}
    assert cluster.run_for_titles(180, 60) == {"pager": ["Escalated: Access refused (billing on shop)"]}


def test_unowned_problem_goes_only_to_a_fallback_channel(cluster, admin):
    create_teams()
    Team.objects.update(queues=[])
    Channel.objects.filter(name="ops").delete()
    assert cluster.run(180, 60) == {}
    assert "no owner or fallback channel accepts this problem" in Page.open(admin, get_url(cluster)).text
    Channel.objects.filter(name="ship").update(fallback=True)
    assert cluster.run_for_titles(180, 60) == {"ship": [NO_CONSUMERS]}


def test_adding_a_rule_does_not_stop_a_channels_problems(cluster):
    channels = [make_webhook(name, fallback=True).name for name in ("chat", "mail")]
    make_rule("Long", measure="ready", above=99, broker="shop", notify=channels)
    assert cluster.run_for_titles(180, 60) == {name: [NO_CONSUMERS] for name in channels}


def test_problems_are_sent_once_a_channel_receives_them(cluster, admin):
    channel = make_webhook("old", problems=False, fallback=True)
    assert not make_webhook("added").problems
    assert cluster.run(180, 60) == {}
    assert "problem notifications are disabled" in Page.open(admin, get_url(cluster)).text
    Page.open(admin, f"/settings/notifications/{channel.pk}").press("Save", problems="on")
    assert cluster.run_for_titles(180, 60) == {"old": [NO_CONSUMERS]}
    assert "Notified “old” at" in Page.open(admin, get_url(cluster)).text


def test_silence_and_acknowledgment_hold_notifications_and_reminders(cluster, clock, admin):
    make_webhook()
    create_silence(reason="Deploy", ends_ms=clock.now_ms + 200_000, by_whom="ada")
    assert cluster.run(180, 60) == {}
    assert "Not sent to “on-call”, because the problem was silenced." in Page.open(admin, get_url(cluster)).text
    assert cluster.run_for_titles(30) == {"on-call": [NO_CONSUMERS]}
    clock.advance(4 * 3600)
    assert cluster.run_for_titles(30) == {"on-call": ["Still firing: No consumers (pay.a on shop)"]}
    admin.post(f"{get_url(cluster)}/acknowledge")
    clock.advance(4 * 3600)
    assert cluster.run(30) == {}


def test_problem_is_not_resolved_without_data_but_is_closed_with_its_broker(cluster, clock):
    make_webhook()
    assert cluster.run(180, 60)
    cluster.faults.clear()
    assert cluster.run(30) == {}
    for _ in range(3):
        clock.advance(600)
        assert queue_notifications() == 0
    cluster.broker.delete()
    message = Channel.objects.get().notifications.get(kind="resolved").message
    assert message["lines"][0] == "pay.a on shop: the broker is no longer monitored"


def test_problem_without_current_data_is_not_called_silenced(cluster, clock, admin):
    cluster.faults["pay.a"] = "stopped"
    cluster.run(300)
    url = get_url(cluster)
    clock.advance(3600)
    text = Page.open(admin, url).text
    assert "No current data" in text
    assert "Silenced by" not in text
