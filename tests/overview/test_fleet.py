"""Tests for Overview's totals, problems and visibility across brokers."""

import datetime as dt
import time
import zoneinfo
from collections.abc import Mapping
from typing import Any

import numpy as np
import pytest

from brokers.findings.current import get_current_findings
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.pacing.reasons import explain_incomplete_totals
from brokers.polling.snapshot.events import detect_reachability_events
from brokers.polling.state import Condition
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.cluster.queries.nodes.page import build_broker_page
from dashboard.common.lists.page_builder import build_list_page
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.visible_queue import find_queue
from dashboard.overview.queries.totals import (
    compute_backlog_growth,
    describe_backlog_trend,
    describe_connection_churn,
    describe_peak_in_last_hour,
    sum_sparklines,
)
from dashboard.queues.lists.listing import QUEUES
from dashboard.queues.queries.metric_tiles import describe_inflow_versus_outflow
from tests.overview.support import fleet
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems

pytestmark = pytest.mark.django_db
ZONE = zoneinfo.ZoneInfo("Europe/Berlin")


def now() -> int:
    return time.time_ns() // 1_000_000


def make_polled_broker(name: str = "shop", *, at_ms: int | None = None, published: float = 0) -> Broker:
    """Create a broker with two vhosts, four queues and a node, polled twice so that it has rates."""
    broker = Broker.objects.filter(name=name).first() or make_broker(name)
    end = at_ms or now()
    for moment, counted in ((end - 10_000, 0.0), (end, published)):
        append_snapshot(
            broker,
            {
                Kind.NODE: [
                    SnapshotObject(
                        "",
                        "rabbit@one",
                        {"running": 1, "memory_used": 10, "memory_limit": 100, "disk_free": 100, "disk_limit": 10},
                        NodeDetail(rabbitmq_version="4.3.6", erlang_version="27"),
                    )
                ],
                Kind.VHOST: [
                    SnapshotObject(
                        "", "mine", {"queues": 2, "ready": 5, "unacked": 1, "published": counted}, VhostDetail()
                    ),
                    SnapshotObject(
                        "", "theirs", {"queues": 2, "ready": 70, "unacked": 2, "published": counted}, VhostDetail()
                    ),
                ],
                Kind.QUEUE: [
                    snapshot_queue("mine", "lonely", ready=5, consumers=0),
                    snapshot_queue("mine", "served", ready=0, consumers=1),
                    snapshot_queue("theirs", "secret-queue", ready=60, consumers=0),
                    snapshot_queue(
                        "theirs", "letters", detail=QueueDetail(dead_letters_of=("x",)), ready=10, consumers=0
                    ),
                ],
            },
            whole={"ready": 75, "unacked": 3, "queues": 4, "connections": 9, "published": 2 * counted},
            at_ms=moment,
        )
    return broker


def test_unrestricted_viewer_sees_all_broker_data() -> None:
    broker = make_polled_broker(published=100)
    [facts] = list_broker_states(load_rights(make_user("v", (Role.VIEWER, broker))), now())
    assert (facts.condition, facts.version, facts.get_metric_total("ready")) == (Condition.LIVE, "4.3.6", 75)
    assert facts.get_metric_total("publish_rate") == pytest.approx(20)
    assert [vhost.name for vhost in facts.vhosts] == ["mine", "theirs"]
    assert [(group.vhost, group.messages) for group in facts.dead_letters] == [("theirs", 10)]


def test_retry_queues_need_no_consumers() -> None:
    broker = make_broker("shop")
    queues = [
        snapshot_queue("v", "orders.retry", detail=QueueDetail(waits=True), ready=5, consumers=0),
        snapshot_queue("w", "orders.retry", detail=QueueDetail(waits=True), ready=5, consumers=0),
        snapshot_queue("w", "orders", ready=7, consumers=0),
        snapshot_queue("w", "not-defined-yet", detail=QueueDetail(), ready=7, consumers=0),
    ]
    vhosts = [SnapshotObject("", name, {"queues": 1, "ready": 5}, VhostDetail()) for name in ("v", "w")]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, at_ms=now())
    detect_problems(broker)
    assert [(one.vhost, one.name, one.messages) for one in get_current_findings(broker.pk).findings] == [
        ("w", "orders", 7)
    ]


def make_broker_with_full_queue(at_ms: int, arguments: Mapping[str, object] | None = None, **fields: Any) -> Broker:
    """Create a broker whose queue `short` is full, gets 9 messages/s and has no consumer."""
    broker = make_broker("shop")
    detail = QueueDetail(type="classic", arguments={"x-max-length": 100, **(arguments or {})}, **fields)
    for moment, counted in ((at_ms - 20_000, 0.0), (at_ms, 180.0)):
        queue = snapshot_queue("mine", "short", detail=detail, ready=100, unacked=0, consumers=0, published=counted)
        vhost = SnapshotObject("", "mine", {"ready": 100}, VhostDetail())
        append_snapshot(broker, {Kind.VHOST: [vhost], Kind.QUEUE: [queue]}, whole={"ready": 100}, at_ms=moment)
    detect_problems(broker)
    return broker


@pytest.mark.parametrize(
    ("detail", "loses"),
    [
        ({"arguments": {"x-dead-letter-exchange": ""}}, False),  # the default exchange
        (
            {
                "arguments": {"x-dead-letter-exchange": "gone"},
                "dead_letter_faults": (DeadLetterProblem(Code.NO_EXCHANGE, "gone"),),
            },
            True,
        ),
        ({"arguments": {"x-max-length": 104}}, True),
        ({"arguments": {"x-max-length": 400}}, False),
        ({"state": "crashed"}, None),
    ],
)
def test_loss_warning_depends_on_the_full_queues_settings(detail: dict[str, Any], loses: bool | None) -> None:
    at_ms = now()
    make_broker_with_full_queue(at_ms, **detail)
    said = [need.title for need in fleet(load_rights(make_user("v", Role.OPERATOR)), ZONE, at_ms).top_problems]
    if loses is None:
        assert said == ["Queue down"]
    else:
        assert any("losing" in one for one in said) == loses


def test_queue_below_its_limit_loses_no_messages() -> None:
    at_ms, broker = now(), make_broker("shop")
    detail = QueueDetail(type="classic", arguments={"x-max-length": 100})
    for moment, ready in ((at_ms - 20_000, 92), (at_ms, 97)):
        queue = snapshot_queue(
            "mine", "short", detail=detail, ready=ready, unacked=0, consumers=0, published=float(ready)
        )
        append_snapshot(broker, {Kind.QUEUE: [queue]}, whole={"ready": ready}, at_ms=moment)
    detect_problems(broker)
    [need] = fleet(load_rights(make_user("v", Role.OPERATOR)), ZONE, at_ms).top_problems
    assert need.title.startswith("No consumers")


def test_message_loss_is_critical() -> None:
    at_ms = now()
    make_broker_with_full_queue(at_ms)
    rights = load_rights(make_user("v", Role.OPERATOR))
    [need] = fleet(rights, ZONE, at_ms).top_problems
    assert (need.severity, need.object, need.title) == (
        "critical",
        "short",
        "Full and losing messages",
    )
    assert need.detail.startswith("About 135 messages were lost, at 9 messages/s")
    listed = build_list_page(QUEUES, rights, QUEUES.query(), at_ms)
    assert listed is not None
    [state] = [cell for key, cell in listed.cells.items() if key.endswith(".state")]
    assert state.text == "Losing messages"


def test_full_queue_with_a_dead_letter_exchange_loses_no_messages() -> None:
    at_ms = now()
    make_broker_with_full_queue(at_ms, {"x-dead-letter-exchange": "dlx"})
    [need] = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, at_ms).top_problems
    assert need.severity == "warning"
    assert "is dead-lettering its oldest messages" in need.detail


def test_growing_dead_letter_queue_is_a_warning() -> None:
    at_ms, broker = now(), make_broker("shop")
    messages = QueueDetail(type="classic", dead_letters_of=("orders",))
    for minutes_ago, held in ((12, 5), (11, 9), (0, 30)):
        queues = [
            snapshot_queue("mine", "orders.dead", detail=messages, ready=held, unacked=0, consumers=0),
            snapshot_queue("mine", "old.dead", detail=messages, ready=70, unacked=0, consumers=0),
        ]
        vhost = SnapshotObject("", "mine", {"ready": 70 + held}, VhostDetail())
        tables = {Kind.VHOST: [vhost], Kind.QUEUE: queues}
        append_snapshot(broker, tables, whole={"ready": 70 + held}, at_ms=at_ms - minutes_ago * 60_000)
    detect_problems(broker)
    [need] = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, at_ms).top_problems
    assert (need.severity, need.object, need.title) == (
        "warning",
        "orders.dead",
        "Dead-letter queue growing",
    )
    assert need.detail == "Grew by 21 messages in the last 11 min."
    assert need.object_url == f"/brokers/{broker.pk}/dead-letters/queue?vhost=mine&name=orders.dead"


def test_restricted_user_gets_totals_of_their_vhosts() -> None:
    broker = make_polled_broker(published=100)
    [facts] = list_broker_states(load_rights(make_user("v", (Role.VIEWER, broker, "mine"))), now())
    assert (facts.get_metric_total("ready"), facts.get_metric_total("queues"), facts.get_metric_total("vhosts")) == (
        5,
        2,
        1,
    )
    assert facts.get_metric_total("publish_rate") == pytest.approx(10)
    assert np.isnan(facts.get_metric_total("connections"))
    assert (facts.nodes, facts.erlang, facts.username, facts.dead_letters) == ((), "", "", ())
    assert [vhost.name for vhost in facts.vhosts] == ["mine"]
    assert facts.get_sparkline("ready")[1][-1] == 5
    assert np.isnan(facts.get_sparkline("connections")[1]).all()


def test_restricted_user_sees_no_host_details() -> None:
    broker = make_polled_broker()
    PollState.objects.filter(broker=broker).update(
        failures=3, failing_since_ms=now(), error_detail="Connection refused on 10.4.0.12:15672.", error_remedy="Go."
    )
    [facts] = list_broker_states(load_rights(make_user("v", (Role.VIEWER, broker, "mine"))), now())
    assert (facts.condition, facts.describe_poll_failure()) == (Condition.UNREACHABLE, "")


def test_overview_lists_only_permitted_brokers() -> None:
    seen, veiled = make_polled_broker("seen"), make_polled_broker("veiled")
    BrokerEvent.objects.create(broker=veiled, at_ms=now(), kind="back", severity="ok", title="veiled is back")
    made = fleet(load_rights(make_user("v", (Role.VIEWER, seen))), ZONE, now())
    assert [row.name for row in made.rows] == ["seen"]
    assert made.activity == ()
    assert "veiled" not in str(made)


def test_events_require_access_to_the_whole_broker() -> None:
    broker = make_polled_broker()
    BrokerEvent.objects.create(broker=broker, at_ms=now(), kind="node_down", severity="critical", title="Node x.")
    limited = fleet(load_rights(make_user("a", (Role.VIEWER, broker, "mine"))), ZONE, now())
    whole = fleet(load_rights(make_user("b", Role.VIEWER)), ZONE, now())
    assert limited.activity == ()
    assert [event.title for event in whole.activity] == ["Node x"]
    assert "alarm" not in limited.cells["page.quiet"].text
    assert "secret-queue" not in str(limited.build_live_view())
    assert "theirs" not in str(limited.build_live_view())


def test_timeline_uses_a_renamed_brokers_new_name() -> None:
    broker = make_polled_broker("new")
    for kind, title in (
        ("unreachable", detect_reachability_events("old", 1, 2, "It refused.", 0)[0].title),
        ("back", detect_reachability_events("old", 2, 0, "", 7_000)[0].title),
        ("back", "old is reachable again after 9 s."),
    ):
        BrokerEvent.objects.create(broker=broker, at_ms=now(), kind=kind, severity="ok", title=title)
    made = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now())
    rest = {(event.title, event.detail) for event in made.activity}
    assert rest == {
        ("new is unreachable", "It refused."),
        ("new is reachable again after 7 s", ""),
        ("new is reachable again after 9 s", ""),
    }


def test_dead_letter_total_shows_the_queue_count() -> None:
    make_polled_broker()
    made = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now())
    assert (made.cells["page.dead"].text, made.cells["page.dead.detail"].text) == ("10", "in 1 queue")


def test_dead_letters_are_unknown_before_the_first_definitions() -> None:
    broker = make_broker("new")
    append_snapshot(broker, {Kind.QUEUE: [SnapshotObject("shop", "orders.dlq", {"ready": 200, "unacked": 0})]})
    cells = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now()).cells
    assert cells["page.dead"].unknown == "Waiting for data from new."
    assert cells["page.dead.detail"].text == ""
    assert (cells["page.depth"].text, cells["page.depth.detail"].text) == ("200", "ready")


def test_totals_are_unknown_before_the_first_poll() -> None:
    broker = make_broker("new")
    made = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now())
    assert made.cells["page.dead"].unknown
    assert made.cells["page.dead.detail"].text == ""
    assert made.cells[f"b.{broker.pk}.nodes"].unknown


def test_totals_exclude_unreachable_brokers() -> None:
    make_polled_broker("one")
    silent = make_polled_broker("two")
    PollState.objects.filter(broker=silent).update(failures=2, failing_since_ms=now())
    made = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now())
    assert made.cells["page.ready"].text == "75"
    assert made.cells["page.ready.detail"].text == "without two"
    assert made.cells[f"b.{silent.pk}.ready"].unknown.startswith("two has been unreachable since")
    assert made.cells["page.answered"].text == "two is unreachable."
    assert made.top_problems[0].object == "two"


def test_stale_metrics_are_not_shown_as_current() -> None:
    viewer = load_rights(make_user("v", Role.VIEWER))
    old = make_polled_broker("old", at_ms=now() - 3 * 3_600_000)
    made = fleet(viewer, ZONE, now())
    assert made.cells["page.answered"].text == "old is overdue for a poll."
    assert made.cells["page.ready"].unknown
    assert made.rows[0].stale
    [need] = made.top_problems
    assert need.title == "No new data"
    assert "collector is stopped" in need.detail
    queue = find_queue(viewer, old.pk, "mine", "lonely", now())
    assert queue is not None
    assert queue.stale
    make_polled_broker("fresh")
    assert fleet(viewer, ZONE, now()).cells["page.answered"].text == "old is overdue for a poll."


def test_missing_total_names_the_broker_without_data() -> None:
    make_polled_broker("one")
    new = make_broker("two")
    append_snapshot(new, {}, whole={"ready": 1}, at_ms=now())  # one poll gives no rates yet
    cells = fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now()).cells
    assert cells["page.ready"].text == "76"
    assert cells["page.publish"].unknown == "Waiting for data from two."


def test_restricted_user_does_not_see_the_unresponsive_node() -> None:
    broker = make_broker("shop")
    append_snapshot(broker, {Kind.VHOST: [SnapshotObject("", "mine", {"queues": 2})]}, whole={"queues": 2}, at_ms=now())
    PollState.objects.filter(broker=broker).update(unknown=explain_incomplete_totals(1, ["rabbit@two"], []))
    for user, cause in (
        (make_user("v", Role.VIEWER), "1 queue is unavailable while rabbit@two is down"),
        (make_user("w", (Role.VIEWER, broker, "mine")), "some queues are unavailable"),
    ):
        page = build_broker_page(load_rights(user), broker.pk, ZONE, now())
        assert page is not None
        reasons = [cell.unknown for key, cell in page.cells.items() if key.endswith(".ready")]
        assert reasons == [f"Totals are incomplete: {cause}."] * 2  # the broker and its vhost


def test_incomplete_totals_name_the_unresponsive_node() -> None:
    broker = make_broker("shop")
    append_snapshot(broker, {}, whole={"queues": 3}, at_ms=now(), complete=False)
    said = "rabbit@two didn't respond, so cluster totals are incomplete."
    PollState.objects.filter(broker=broker).update(unknown={"broker.ready": said, "broker.published": said})
    viewer, key = load_rights(make_user("v", Role.VIEWER)), f"b.{broker.pk}"
    of_fleet, of_broker = fleet(viewer, ZONE, now()), build_broker_page(viewer, broker.pk, ZONE, now())
    assert of_broker is not None
    for cells, names in (
        (of_fleet.cells, ("page.ready", "page.publish", f"{key}.ready", f"{key}.publish")),
        (of_broker.cells, (f"{key}.ready", f"{key}.publish_rate")),
    ):
        assert {cells[name].unknown for name in names} == {said}


def test_totals_include_a_broker_with_slightly_stale_data() -> None:
    make_polled_broker(at_ms=now() - 30_000)
    assert fleet(load_rights(make_user("v", Role.VIEWER)), ZONE, now()).cells["page.ready"].text == "75"


def test_rates_are_summarized_in_words() -> None:
    assert describe_inflow_versus_outflow(100, 100.4) == "Matches publish rate"
    assert describe_inflow_versus_outflow(0.2, 0) == "0.2/s below publish rate"
    assert describe_inflow_versus_outflow(100, 174).startswith("74")
    assert describe_inflow_versus_outflow(100, 174).endswith("above publish rate")
    assert describe_inflow_versus_outflow(float("nan"), 3) == ""
    assert describe_connection_churn(0.2, 0.15) == "12 opened, 9 closed per minute"


def test_backlog_trend_is_based_on_queue_depth() -> None:
    assert describe_backlog_trend(1_204.4) == "backlog +1,204 per minute"
    assert describe_backlog_trend(-34) == "backlog −34 per minute"
    assert describe_backlog_trend(0.3) == "backlog steady"
    assert describe_backlog_trend(float("nan")) == ""
    # Twelve messages per second fan out to six queues. Five consume them, and the sixth accumulates them.
    end = now()
    broker = make_broker("fan-out")
    for seconds in range(90, -1, -10):
        done = 12 * (90 - seconds)
        append_snapshot(
            broker,
            {},
            whole={"ready": done, "unacked": 0, "published": 1_000 + done, "acknowledged": 1_000 + 5 * done},
            at_ms=end - seconds * 1_000,
        )
    [seen] = list_broker_states(load_rights(make_user("v", Role.VIEWER)), end)
    assert compute_backlog_growth(seen) == pytest.approx(720, rel=0.02)
    shown = fleet(load_rights(make_user("w", Role.VIEWER)), dt.UTC, end)
    assert shown.cells["page.ack.detail"].text == "backlog +720 per minute"


def test_summed_sparkline_preserves_gaps() -> None:
    end = now() // 60_000 * 60_000
    first, second = make_broker("first"), make_broker("second")
    for broker, minutes in ((first, (5, 4, 3, 2, 1, 0)), (second, (3, 1, 0))):
        for minute in minutes:
            append_snapshot(broker, {}, whole={"ready": 1}, at_ms=end - minute * 60_000)
    times, values = sum_sparklines(list_broker_states(load_rights(make_user("v", Role.VIEWER)), now()), "ready")
    assert len(times) == 6
    np.testing.assert_equal(values, [1, 1, 2, np.nan, 2, 2])


@pytest.mark.parametrize(
    ("values", "current", "says"),
    [
        ([5, 900, 7], 7, "peak 900 at 08:01"),
        ([5, 600, 850], 901, "highest in 1 h"),
        ([0, 0], 0, "none in 1 h"),
        ([0, 0], 3, "highest in 1 h"),
        # An unknown current value is never called the highest.
        ([5, 9, 7], np.nan, "peak 9 at 08:01"),
        ([np.nan, np.nan], 3, ""),
    ],
)
def test_peak_is_labeled_with_its_value_and_time(values: list[float], current: float, says: str) -> None:
    times = np.arange(len(values)) * 60_000 + int(dt.datetime(2027, 1, 15, 8, tzinfo=dt.UTC).timestamp() * 1000)
    assert describe_peak_in_last_hour(times, np.array(values, dtype=np.float64), current, dt.UTC) == says
