"""Tests the problem list, and that it agrees with the Overview page and the sidebar."""

import math

import pytest
from django.template.loader import render_to_string

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, AlertPhase, Rule
from brokers.core.clock import now_ms
from brokers.detection.analysis.filling import estimate_seconds_until_full
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.silences.models import Silence
from brokers.messages.models import QueueHold
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.status.queue_capacity import LengthLimit
from brokers.teams.models import Membership, Team
from dashboard.accounts.models import Role
from dashboard.accounts.rights import Rights, load_rights
from dashboard.problems.queries.open_problems import ProblemCount, get_problem_count, list_problems_for_object
from dashboard.problems.queries.page import PER_PAGE
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, list_problem_rows, queue_without_consumers, store_poll
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = pytest.mark.django_db


def make_viewer_rights() -> Rights:
    return load_rights(make_user(None, Role.VIEWER))


def test_health_check_and_alerts_merge_into_one_problem() -> None:
    broker = store_poll(queue_without_consumers("a", "orders"))
    fire_alert(make_rule("Slow"), broker, "a", "orders")
    fire_alert(
        make_rule("Abandoned", measure="consumer_state", states=["stopped"], severity="critical"), broker, "a", "orders"
    )
    fire_alert(make_rule("Many unacked", measure="unacked", above=-1), broker, "a", "orders")
    [incident] = list_problem_rows()
    backlog, other = incident.members
    assert (backlog.severity, backlog.title) == ("critical", "Abandoned")
    assert backlog.detail == "No consumers. 5 messages waiting."
    assert (backlog.problem.sources, len(backlog.problem.alerts)) == (["alert", "health"], 2)
    assert (other.title, other.problem.sources) == ("Many unacked", ["alert"])


def test_pending_and_silenced_alerts_are_not_counted() -> None:
    broker = store_poll(queue_without_consumers("a", "orders"), queue_without_consumers("b", "mail"))
    muted = fire_alert(make_rule("Muted", measure="unacked"), broker, "a", "orders")
    Silence.objects.create(rule=muted.rule, created_ms=0, starts_ms=0, ends_ms=now_ms() + 3_600_000, reason="x")
    fire_alert(make_rule("Soon", measure="ack_rate"), broker, "a", "orders", state=AlertPhase.PENDING, fired_ms=None)
    fire_alert(make_rule("Loud", severity="critical"), broker, "a", "orders")
    assert get_problem_count(make_viewer_rights(), None, None, now_ms()) == ProblemCount(2, "critical", 1)
    assert get_problem_count(make_viewer_rights(), broker.pk, "b", now_ms()) == ProblemCount(1, "warning", 1)
    client = signed_in(make_user(None, Role.VIEWER))
    text = Page.open(client, "/problems").text
    assert "1 critical, 1 warning." in text
    assert "Not shown: 1 not firing yet 1 silenced" in text
    overview = Page.open(client, "/").text
    assert "1 critical, 1 warning." in overview
    assert "View all 2" in overview
    assert "Muted" not in overview
    assert "Loud" not in Page.open(client, f"/brokers/{broker.pk}/problems?vhost=b").text


def test_problems_show_their_owner_and_runbook() -> None:
    broker = store_poll(
        queue_without_consumers("a", "pay.in", 9),
        queue_without_consumers("a", "pay.out", 8),
        queue_without_consumers("a", "mail", 7),
    )
    team = Team(
        name="Payments", runbook="https://wiki.example/pay", queues=[{"broker": "", "vhost": "", "name": "pay.*"}]
    )
    team.save()
    rule = make_rule("Slow", severity="critical", note="https://wiki.example/slow")
    fire_alert(rule, broker, "a", "pay.in")
    assert [(row.problem.team, row.runbook) for row in list_problem_rows()] == [
        (team, rule.note),
        (team, team.runbook),
        (None, ""),
    ]
    user = make_user(None, Role.VIEWER)
    Membership(team=team, user=user).save()
    client = signed_in(user)
    for filters, names in (
        ({"owner": "mine"}, ["pay.in", "pay.out"]),
        ({"owner": "none"}, ["mail"]),
        ({"severity": "warning", "owner": team.pk}, ["pay.out"]),
        ({"source": "alert"}, ["pay.in"]),
        ({"rule": rule.pk}, ["pay.in"]),
        ({"q": "PAYMENTS out"}, ["pay.out"]),
        ({"status": "acknowledged"}, []),
        ({"status": "nonsense", "page": "x"}, ["pay.in", "pay.out", "mail"]),
    ):
        assert [row.object for row in client.get("/problems", filters).context["page"].rows] == names, filters


def test_recurring_alert_is_marked_as_muted() -> None:
    broker, rule = store_poll(queue_without_consumers("a", "orders")), make_rule("Slow")
    for hours in (1, 2, 3):
        ended_ms = now_ms() - hours * 3_600_000
        fire_alert(rule, broker, "a", "orders", state=AlertPhase.ENDED, began_ms=ended_ms - 600_000, ended_ms=ended_ms)
    fire_alert(rule, broker, "a", "orders")
    client = signed_in(make_user(None, Role.VIEWER))
    assert "Silenced as recurring" in Page.open(client, "/problems").text
    assert "resolved by itself 3 times in 4 days" in Page.open(client, list_problem_rows()[0].url).text


@pytest.mark.parametrize("path", ["/", "/problems"])
def test_unpolled_broker_is_shown_as_waiting_for_data(path: str) -> None:
    make_broker("new")
    text = Page.open(signed_in(make_user(None, Role.VIEWER)), path).text
    assert "Waiting for data" in text
    assert "No problems" not in text


def test_problem_predicts_when_a_queue_will_be_full() -> None:
    broker, limited = make_broker("shop"), QueueDetail(type="classic", arguments={"x-max-length": 2_500})
    at_ms = now_ms()
    for seconds in range(60, -1, -10):
        queue = snapshot_queue("a", "export", detail=limited, ready=1_000 - 5 * seconds, unacked=0, consumers=0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    [problem] = list_problem_rows(at_ms=at_ms)
    assert (problem.severity, problem.title, problem.object) == ("critical", "No consumers, full in 5 min", "export")
    assert problem.detail.startswith("1,000 of 2,500 messages, growing by 300/min.")
    dialog = Page.open(signed_in(make_user(None, Role.OPERATOR)), f"{problem.url}/silence").text
    assert "No consumers, full in 5 min on export" in dialog


def test_forecast_is_shown_for_a_growing_dead_letter_queue() -> None:
    broker, at_ms = make_broker("shop"), now_ms()
    limited = QueueDetail(type="classic", arguments={"x-max-length": 2_500}, dead_letters_of=("orders",))
    for seconds in range(180, -1, -10):
        queue = snapshot_queue("a", "failed", detail=limited, ready=1_000 - 5 * seconds, unacked=0, consumers=0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    detect_problems(broker)
    assert {one.code for one in get_current_findings(broker.pk).findings} == {Code.FILLING, Code.DEAD_LETTERS_GROW}
    assert [(row.severity, row.problem.failed_health_check) for row in list_problem_rows(at_ms=at_ms)] == [
        ("critical", Code.FILLING)
    ]


@pytest.mark.parametrize(
    ("limit", "growth", "seconds"),
    [
        (LengthLimit(1_000, refuses=False, dead_letters=False), 100, 540),
        (LengthLimit(1_000, refuses=False, dead_letters=False, size=20_000), 100, 60),
        (LengthLimit(1_000, refuses=False, dead_letters=False), -5, math.inf),
        (LengthLimit(1_000, refuses=False, dead_letters=False), math.nan, math.inf),
        (LengthLimit(100, refuses=False, dead_letters=False), 100, math.inf),
    ],
)
def test_forecast_uses_the_limit_that_is_reached_first(limit: LengthLimit, growth: float, seconds: float) -> None:
    assert estimate_seconds_until_full(limit, ready=100, size=10_000, growth_per_minute=growth) == seconds


def test_consumer_without_unacked_messages_is_not_listed_as_stuck() -> None:
    stuck = QueueDetail(type="classic", stuck_consumers=("charge-2",))
    store_poll(
        snapshot_queue("a", "charge", detail=stuck, ready=0, unacked=200, consumers=2),
        snapshot_queue("a", "recovered", detail=stuck, ready=0, unacked=0, consumers=2),
    )
    [problem] = list_problem_rows()
    assert (problem.title, problem.object) == ("1 consumer stuck", "charge")
    assert "charge-2" in problem.detail


def test_each_object_lists_only_its_own_problems() -> None:
    broker = store_poll(
        queue_without_consumers("a", "big", 900),
        queue_without_consumers("a", "small"),
        queue_without_consumers("b", "small"),
    )
    rule = make_rule("Loud")
    fire_alert(rule, broker, "a", "big")
    fire_alert(rule, broker, "b", "small")
    [problem] = list_problems_for_object(make_viewer_rights(), broker.pk, "queue", "a", "small", now_ms()).all
    assert (problem.fault.name, problem.title) == ("small", "No consumers")
    fire_alert(make_rule("Low memory", kind="node", measure="memory_share"), broker, "", "rabbit@one")
    node_page = Page.open(
        signed_in(make_user(None, Role.VIEWER)), f"/brokers/{broker.pk}/cluster/node", name="rabbit@one"
    )
    assert "Low memory" in node_page.text


def test_overview_shows_at_most_five_problems() -> None:
    store_poll(*(snapshot_queue(f"v{number}", "orders", ready=5, consumers=0) for number in range(PER_PAGE + 2)))
    client = signed_in(make_user(None, Role.VIEWER))
    counts = [client.get(path).content.count(b'class="what__t"') for path in ("/", "/problems", "/problems?page=2")]
    assert counts == [5, PER_PAGE, 2]


def test_queue_full_forecast_also_mentions_the_stalled_consumer() -> None:
    broker, limited = make_broker("shop"), QueueDetail(type="classic", arguments={"x-max-length": 2_500})
    at_ms, stalled = now_ms(), {"unacked": 10, "consumers": 1, "consumer_state": ConsumerState.STALLED}
    for seconds in range(60, -1, -10):
        queue = snapshot_queue("a", "export", detail=limited, ready=1_000 - 5 * seconds, **stalled)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    [problem] = list_problem_rows(at_ms=at_ms)
    assert problem.title == "Full in 5 min"
    assert "not acking" in problem.detail


@pytest.mark.parametrize(
    ("depths", "titles"), [([0, 0, 0, 0, 280, 220, 160], []), ([0, 90, 60, 150, 120, 210, 180], ["Full in 1 min"])]
)
def test_one_burst_that_is_draining_is_no_forecast(depths, titles) -> None:
    broker, limited, at_ms = make_broker("shop"), QueueDetail(type="classic", arguments={"x-max-length": 300}), now_ms()
    for seconds, ready in zip(range(60, -1, -10), depths, strict=True):
        queue = snapshot_queue("a", "export", detail=limited, ready=ready, unacked=1, consumers=1)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    assert [problem.title for problem in list_problem_rows(at_ms=at_ms)] == titles


def test_suggested_commands_have_a_copy_button() -> None:
    append_snapshot(make_broker("shop"), {Kind.VHOST: [SnapshotObject("", "shut", {}, VhostDetail(readable=False))]})
    client = signed_in(make_user(None, Role.ADMINISTRATOR))
    assert "Warren can’t read 1 vhost" in Page.open(client, "/problems").text
    problems = client.get("/recommendations").text
    assert 'data-copy="rabbitmqctl set_permissions -p shut' in problems
    down = render_to_string("cluster/node.html", {"page": {"node": {"running": False}}})
    assert 'data-copy="rabbitmqctl start_app"' in down


def test_queue_is_not_stalled_if_warren_is_its_only_consumer() -> None:
    stalled = {"ready": 5, "unacked": 100, "consumer_state": ConsumerState.STALLED}
    broker, stuck = make_broker("shop"), QueueDetail(type="classic", stuck_consumers=("Warren",))
    consumers = {"peeked": 1, "shared": 2, "released": 1}
    for name in consumers:
        until_ms = 0 if name == "released" else now_ms() + 600_000
        QueueHold.objects.create(broker=broker, vhost="a", queue=name, claimed_until_ms=until_ms)
    queues = [snapshot_queue("a", name, detail=stuck, consumers=count, **stalled) for name, count in consumers.items()]
    append_snapshot(broker, {Kind.QUEUE: queues}, cadence_ms=600_000)
    assert [(row.title, row.object) for row in list_problem_rows()] == [("Stalled", "released"), ("Stalled", "shared")]
    client = signed_in(make_user(None, Role.VIEWER))
    for path in ("queues", "queue"):
        text = read_html(client.get(f"/brokers/{broker.pk}/{path}", {"vhost": "a", "name": "peeked"}))
        assert "Waiting for data" in text
        assert "not acking" not in text
    stalled_page = Page.open(client, f"/brokers/{broker.pk}/queues", state="stalled").text
    assert [name for name in consumers if name in stalled_page] == ["shared", "released"]


def test_rule_on_stalls_skips_a_queue_that_only_warren_reads() -> None:
    broker = make_broker("shop")
    Rule.objects.all().delete()
    Rule.objects.create(name="Stalled", kind="queue", measure="consumer_state", states=["stalled"], changed_ms=1)
    QueueHold.objects.create(broker=broker, vhost="a", queue="scanned", claimed_until_ms=now_ms() + 600_000)
    stalled = {"ready": 5, "unacked": 100, "consumers": 1, "consumer_state": ConsumerState.STALLED}
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("a", name, **stalled) for name in ("scanned", "hung")]})
    evaluate_rules(broker.pk)
    assert list(Alert.objects.values_list("object", flat=True)) == ["hung"]


def test_queue_that_is_down_is_critical() -> None:
    store_poll(snapshot_queue("a", "orders", detail=QueueDetail(type="classic", state="down")))
    assert [(row.severity, row.title, row.object) for row in list_problem_rows()] == [
        ("critical", "Queue down", "orders")
    ]


def test_a_backlogs_growth_is_measured_from_when_it_began(clock) -> None:
    broker = make_broker()
    for ready in (0, 0, 0, 0, 0, 0, 40, 85):
        clock.advance(60)
        queue = snapshot_queue("/", "work", ready=ready, unacked=0, consumers=0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=clock.now_ms, cadence_ms=60_000)
    [row] = list_problem_rows()
    assert "(+85 in the last 2 min)" in row.detail


@pytest.mark.parametrize(
    ("severity", "title", "detail"),
    [
        ("warning", "No consumers", "500 messages waiting. The rule “Ready above 20 messages” is firing."),
        ("critical", "Ready above 20 messages", "No consumers. 500 messages waiting."),
    ],
)
def test_a_threshold_replaces_the_title_only_if_it_is_more_severe(severity: str, title: str, detail: str) -> None:
    broker = store_poll(queue_without_consumers("a", "orders", 500))
    rule = make_rule("Ready above 20 messages", measure="ready", above=20, for_ms=10_000, severity=severity)
    fire_alert(rule, broker, "a", "orders")
    assert [(row.title, row.detail) for row in list_problem_rows()] == [(title, detail)]
