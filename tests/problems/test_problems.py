"""The problem list: what is in it, and that Problems, Overview and the sidebar agree."""

from __future__ import annotations

import math
from unittest import mock

import pytest
from django.template.loader import render_to_string

from brokers.alerts.models import Alert, AlertPhase, Rule, Silence
from brokers.health.filling import seconds_until_full
from brokers.health.queue_capacity import Limit
from brokers.lag.state import ConsumerState
from brokers.leases import now_ms
from brokers.messages.models import QueueHold
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import Rights, rights_of
from dashboard.queries.problems.open_problems import problem_count, queue_problems, scope_problems
from dashboard.queries.problems.page import PER_PAGE
from tests.alerts.rows import make_rule
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue
from tests.support.pages import Page, signed_in

pytestmark = pytest.mark.django_db


def polled(*queues: Seen) -> Broker:
    broker = make_broker("shop")
    vhosts = [Seen("", name, {"ready": 0}, VhostDetail()) for name in sorted({queue.vhost for queue in queues})]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, cadence_ms=600_000)
    return broker


def alert(broker: Broker, title: str, vhost: str, queue: str, state: str = AlertPhase.FIRING) -> Alert:
    rule = make_rule(title, severity="critical")
    when = {"began_ms": now_ms() - 60_000, "fired_ms": now_ms() - 1_000 if state == AlertPhase.FIRING else None}
    place = {"broker": broker, "kind": rule.kind, "slot": 0, "vhost": vhost, "object": queue}
    return Alert.objects.create(rule=rule, severity=rule.severity, state=state, value=1, peak=1, **place, **when)


def viewer() -> Rights:
    return rights_of(make_user(None, Role.VIEWER))


def test_list_overview_and_count_agree_and_leave_out_pending_and_silenced_alerts() -> None:
    broker = polled(seen_queue("a", "orders", ready=5, consumers=0), seen_queue("b", "mail", ready=5, consumers=0))
    muted = alert(broker, "Muted", "a", "orders")
    Silence.objects.create(
        rule=muted.rule, created_ms=0, starts_ms=0, ends_ms=now_ms() + 3_600_000, created_by="mara", reason="x"
    )
    alert(broker, "Soon", "a", "orders", AlertPhase.PENDING)
    alert(broker, "Loud", "a", "orders")
    titles = [problem.title for problem in scope_problems(viewer(), None, None, now_ms()).rows]
    assert titles == ["Loud", "No consumers", "No consumers", "Soon", "Muted"]
    assert problem_count(viewer(), None, None, now_ms()) == (3, "critical")
    assert problem_count(viewer(), broker.pk, "b", now_ms()) == (1, "warning")
    client = signed_in(make_user(None, Role.VIEWER))
    assert "1 critical, 2 warnings. 1 pending alert, 1 silenced alert." in Page.open(client, "/problems").text
    overview = Page.open(client, "/").text
    assert "1 critical, 2 warnings." in overview
    assert "View all 3" in overview
    assert "Muted" not in overview
    assert "Loud" not in Page.open(client, f"/brokers/{broker.pk}/problems?vhost=b").text


def test_member_limited_to_a_vhost_gets_only_its_problems() -> None:
    broker = polled(seen_queue("a", "orders", ready=5, consumers=0), seen_queue("b", "mail", ready=5, consumers=0))
    alert(broker, "Loud", "b", "mail")
    user = make_user(None, (Role.VIEWER, broker, "a"))
    assert [problem.object for problem in scope_problems(rights_of(user), None, None, now_ms()).rows] == ["orders"]
    assert scope_problems(rights_of(user), broker.pk, "b", now_ms()).rows == ()
    assert queue_problems(rights_of(user), broker.pk, "b", "mail", now_ms()) == ()
    assert signed_in(user).get(f"/brokers/{make_broker('other').pk}/problems").status_code == 404


@pytest.mark.parametrize("path", ["/", "/problems"])
def test_broker_without_a_poll_is_waiting_for_data(path: str) -> None:
    make_broker("new")
    text = Page.open(signed_in(make_user(None, Role.VIEWER)), path).text
    assert "Waiting for data" in text
    assert "No problems" not in text


def test_queue_that_fills_up_is_listed_with_its_forecast() -> None:
    broker, limited = make_broker("shop"), QueueDetail(type="classic", arguments={"x-max-length": 2_500})
    at_ms = now_ms()
    for seconds in range(60, -1, -10):
        queue = seen_queue("a", "export", detail=limited, ready=1_000 - 5 * seconds, unacked=0, consumers=0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    [problem] = scope_problems(viewer(), None, None, at_ms).rows
    assert (problem.severity, problem.title, problem.object) == ("critical", "No consumers, full in 5 min", "export")
    assert problem.detail.startswith("1,000 of 2,500 messages, growing by 300/min.")
    assert [one.title for one in queue_problems(viewer(), broker.pk, "a", "export", at_ms)] == [problem.title]


@pytest.mark.parametrize(
    ("limit", "growth", "seconds"),
    [
        (Limit(1_000, refuses=False, dead_letters=False), 100, 540),
        (Limit(1_000, refuses=False, dead_letters=False, size=20_000), 100, 60),
        (Limit(1_000, refuses=False, dead_letters=False), -5, math.inf),
        (Limit(1_000, refuses=False, dead_letters=False), math.nan, math.inf),
        (Limit(100, refuses=False, dead_letters=False), 100, math.inf),
    ],
)
def test_forecast_uses_the_limit_that_is_reached_first(limit: Limit, growth: float, seconds: float) -> None:
    assert seconds_until_full(limit, ready=100, size=10_000, growth_per_minute=growth) == seconds


def test_stuck_consumer_is_listed_while_its_queue_has_unacked_messages() -> None:
    stuck = QueueDetail(type="classic", stuck_consumers=("charge-2",))
    polled(
        seen_queue("a", "charge", detail=stuck, ready=0, unacked=200, consumers=2),
        seen_queue("a", "recovered", detail=stuck, ready=0, unacked=0, consumers=2),
    )
    [problem] = scope_problems(viewer(), None, None, now_ms()).rows
    assert (problem.title, problem.object) == ("1 consumer stuck", "charge")
    assert "charge-2" in problem.detail


def test_queue_of_a_group_gets_its_own_problem_and_only_its_own_alerts() -> None:
    broker = polled(seen_queue("a", "big", ready=900, consumers=0), seen_queue("a", "small", ready=5, consumers=0))
    alert(broker, "Loud", "a", "big")
    [problem] = queue_problems(viewer(), broker.pk, "a", "small", now_ms())
    assert (problem.object, problem.detail) == ("small", "5 messages waiting.")


def test_overview_shows_five_problems_and_the_list_has_pages() -> None:
    polled(*(seen_queue(f"v{number}", "orders", ready=5, consumers=0) for number in range(PER_PAGE + 2)))
    client = signed_in(make_user(None, Role.VIEWER))
    counts = [client.get(path).content.count(b'class="what__t"') for path in ("/", "/problems", "/problems?page=2")]
    assert counts == [5, PER_PAGE, 2]


def test_queue_page_loads_only_the_alerts_of_its_queue() -> None:
    broker = polled(seen_queue("a", "orders", ready=0, consumers=1))
    own = alert(broker, "Own", "a", "orders")
    for number, (vhost, queue) in enumerate([("a", "mail"), ("b", "orders")]):
        cause = alert(broker, f"Other {number}", vhost, queue)
        Rule.objects.filter(pk=cause.rule_id).update(measure="consumer_state")
        alert(broker, f"Pending {number}", vhost, queue, AlertPhase.PENDING)
    with mock.patch.object(Alert, "from_db", wraps=Alert.from_db) as loaded:
        assert [one.title for one in queue_problems(viewer(), broker.pk, "a", "orders", now_ms())] == ["Own"]
    assert {call.args[2][0] for call in loaded.call_args_list} == {own.pk}


def test_forecast_does_not_hide_a_stall() -> None:
    broker, limited = make_broker("shop"), QueueDetail(type="classic", arguments={"x-max-length": 2_500})
    at_ms, stalled = now_ms(), {"unacked": 10, "consumers": 1, "consumer_state": ConsumerState.STALLED}
    for seconds in range(60, -1, -10):
        queue = seen_queue("a", "export", detail=limited, ready=1_000 - 5 * seconds, **stalled)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - 1_000 * seconds)
    [problem] = scope_problems(viewer(), None, None, at_ms).rows
    assert problem.title == "Full in 5 min"
    assert "not acking" in problem.detail


def test_commands_can_be_copied() -> None:
    append_snapshot(make_broker("shop"), {Kind.VHOST: [Seen("", "shut", {}, VhostDetail(readable=False))]})
    problems = signed_in(make_user(None, Role.ADMINISTRATOR)).get("/problems").content.decode()
    assert 'data-copy="rabbitmqctl set_permissions -p shut' in problems
    down = render_to_string("cluster/node.html", {"page": {"node": {"running": False}}})
    assert 'data-copy="rabbitmqctl start_app"' in down


def test_queue_that_only_warren_is_reading_is_not_stalled() -> None:
    stalled = {"ready": 5, "unacked": 100, "consumer_state": ConsumerState.STALLED}
    broker, stuck = make_broker("shop"), QueueDetail(type="classic", stuck_consumers=("Warren",))
    consumers = {"peeked": 1, "shared": 2, "released": 1}
    for name in consumers:
        until_ms = 0 if name == "released" else now_ms() + 600_000
        QueueHold.objects.create(broker=broker, vhost="a", queue=name, claimed_until_ms=until_ms)
    queues = [seen_queue("a", name, detail=stuck, consumers=count, **stalled) for name, count in consumers.items()]
    append_snapshot(broker, {Kind.QUEUE: queues}, cadence_ms=600_000)
    [problem] = scope_problems(viewer(), None, None, now_ms()).rows
    assert (problem.title, problem.object) == ("Stalled", "2 queues")
    client = signed_in(make_user(None, Role.VIEWER))
    for path in ("queues", "queue"):
        text = client.get(f"/brokers/{broker.pk}/{path}", {"vhost": "a", "name": "peeked"}).content.decode()
        assert "Waiting for data" in text
        assert "not acking" not in text
    listed = Page.open(client, f"/brokers/{broker.pk}/queues", state="stalled").text
    assert [name for name in consumers if name in listed] == ["shared", "released"]
