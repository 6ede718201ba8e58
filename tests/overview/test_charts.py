"""Overview's charts and headline values."""

import datetime as dt
import re
from urllib.parse import parse_qs, urlsplit

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.charts.plots.chart_url import parse_chart_url
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace
from dashboard.charts.plots.legend import build_legend_rows
from dashboard.charts.queries.page import build_chart_page
from dashboard.core.cells import View
from dashboard.core.lag_accuracy import ABOUT, AT_LEAST, COUNTERS
from dashboard.shell.live.topics import TOPICS
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def make_polled_broker(name: str, end_ms: int, *, scale: int = 1, returned: int = 0) -> Broker:
    """Create a broker with two vhosts. Each gets 10 messages/s, of which 5 are confirmed."""
    broker = make_broker(name)
    queues = [
        snapshot_queue("a", "orders", ready=100 * scale, time_lag=30, consumers=1),
        snapshot_queue("a", "orders.dlq", detail=QueueDetail(named_like_dlq=True), ready=9_000, time_lag=9_000),
        snapshot_queue("a", "log", detail=QueueDetail(type="stream"), ready=9_000, time_lag=1),
        snapshot_queue("b", "mail", ready=7 * scale, time_lag=90, consumers=1),
    ]
    for seconds in range(0, 31, 5):
        counters = {"published": 10 * seconds, "confirmed": 5 * seconds, "returned": returned * seconds, "dropped": 0}
        vhosts = [SnapshotObject("", vhost, counters, VhostDetail()) for vhost in "ab"]
        whole = {counter: 2 * value for counter, value in counters.items()}
        at_ms = end_ms - 30_000 + 1_000 * seconds
        append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, whole=whole, at_ms=at_ms)
    return broker


def build_overview_view(user: User, at_ms: int, **params: object) -> View:
    return TOPICS["overview"].view(load_rights(user), {"range": "15m", **params}, dt.UTC, at_ms)


def get_last_points(view: View, chart: str) -> dict[str, float | None]:
    """Return the last value of each line that has one, after checking that the legend gets the same value."""
    last = {line: values[-1] for line, values in view.charts[chart].values.items() if values[-1] is not None}
    lines = {line: value for line, value in last.items() if ":" not in line}
    assert lines == {line: last[f"{line}:latest"] for line in lines}
    return lines


def test_totals_and_rankings_exclude_dead_letters_and_streams() -> None:
    at_ms = now_ms()
    make_polled_broker("eu", at_ms), make_polled_broker("us", at_ms, scale=2)
    view = build_overview_view(make_user(None, Role.VIEWER), at_ms)
    assert [view.cells[f"page.{key}"].text for key in ("depth", "lag", "confirms")] == [
        "321",
        "1 min 30 s",
        "All routed",
    ]
    assert view.cells["page.depth.q0.name"].text == "orders · a · us"
    assert view.cells["page.depth.note"].text == "Top 3 of 4 queues"
    assert get_last_points(view, "depth") == {"q0": 200, "q1": 100, "q2": 14}
    assert get_last_points(view, "confirms") == {
        "publish_rate": 40,
        "confirm_rate": 20,
        "return_rate": 0,
        "drop_rate": 0,
    }


def test_filtering_by_vhost_matches_what_a_restricted_user_sees() -> None:
    at_ms = now_ms()
    broker = make_polled_broker("eu", at_ms)
    limited = make_user(None, (Role.VIEWER, broker, "b"))
    for view in (
        build_overview_view(make_user(None, Role.VIEWER), at_ms, broker=broker.pk, vhost="b"),
        build_overview_view(limited, at_ms),
    ):
        assert (view.cells["page.depth"].text, get_last_points(view, "depth")) == ("7", {"q0": 7})
        assert get_last_points(view, "confirms") == {
            "publish_rate": 10,
            "confirm_rate": 5,
            "return_rate": 0,
            "drop_rate": 0,
        }
    charts = signed_in(limited).get(f"/brokers/{broker.pk}/points?vhost=a").json()["charts"]
    assert not any(values for chart in charts.values() for values in chart["values"].values())


def test_unreachable_broker_is_excluded_with_a_note() -> None:
    at_ms, user = now_ms(), make_user(None, Role.VIEWER)
    make_polled_broker("eu", at_ms)
    down = make_polled_broker("us", at_ms, scale=2)
    PollState.objects.filter(broker=down).update(failures=3, failing_since_ms=at_ms)
    view = build_overview_view(user, at_ms)
    assert (view.cells["page.depth"].text, view.cells["page.confirms.note"].text) == (
        "107",
        "All publishers, excluding us",
    )
    alone = build_overview_view(user, at_ms, broker=down.pk)
    assert all(alone.cells[f"page.{key}"].unknown for key in ("depth", "lag", "confirms"))
    assert get_last_points(alone, "depth")["q0"] == 200


def test_each_chart_opens_on_the_charts_page_for_a_restricted_user() -> None:
    broker = make_polled_broker("eu", now_ms())
    for vhosts in ("a", "ab"):
        user = make_user(None, *((Role.VIEWER, broker, vhost) for vhost in vhosts))
        for card in signed_in(user).get("/").context["charts"].cards.values():
            assert len({trace.token for trace in card.figure.traces}) == len(card.figure.traces)
            address = parse_chart_url(parse_qs(urlsplit(card.explore_url).query))
            chart = build_chart_page(load_rights(user), address, dt.UTC, now_ms())
            assert chart.figure.traces
            assert not chart.problems
            if card.figure.key != "confirms":
                assert {trace.url for trace in chart.figure.traces} == {trace.url for trace in card.figure.traces}


def test_only_operators_can_acknowledge_a_problem_on_overview() -> None:
    make_polled_broker("eu", now_ms())
    PollState.objects.update(failures=3, failing_since_ms=now_ms())
    assert "/acknowledge" not in signed_in(make_user(None, Role.VIEWER)).get("/").text
    operator = signed_in(make_user(None, Role.OPERATOR))
    [(action, form)] = re.findall(r'action="([^"]+/acknowledge)">(.*?)</form>', operator.get("/").text, re.DOTALL)
    response = operator.post(action, dict(re.findall(r'name="(\w+)" value="([^"]*)"', form)), follow=True)
    assert [row.status for row in response.context["page"].top_problems] == ["acknowledged"]


@pytest.mark.parametrize(("known", "expected"), [(50, 50), (0, None)])
def test_unknown_nacks_do_not_hide_those_of_another_broker(known: int, expected: int | None) -> None:
    at_ms = now_ms()
    for name, rates in (("eu", [known] * 4), ("us", [0, None, None, None])):
        broker = make_broker(name)
        for number, rate in enumerate(rates):
            whole = {"published": number} | ({} if rate is None else {"nack_rate": rate})
            append_snapshot(broker, {}, whole=whole, at_ms=at_ms - 15_000 + number * 5_000)
    values = build_overview_view(make_user(None, Role.VIEWER), at_ms).charts["confirms"].values
    assert values["nack_rate"][-1] == values["nack_rate:latest"][-1] == expected


def test_confirm_headline_leads_with_failures() -> None:
    at_ms = now_ms()
    make_polled_broker("eu", at_ms, returned=6)
    cells = build_overview_view(make_user(None, Role.VIEWER), at_ms).cells
    texts = [cells[f"page.confirms{part}"].text for part in ("", ".detail", ".failures")]
    assert texts == ["12.0/s failing", "20.0/s published", "12.0/s returned"]


def test_confirm_headline_is_blocked_during_an_alarm() -> None:
    at_ms = now_ms()
    broker = make_polled_broker("eu", at_ms - 5_000, returned=6)
    node = SnapshotObject("", "rabbit@eu", {"running": 1, "memory_alarm": 0, "disk_alarm": 1}, NodeDetail())
    vhost = SnapshotObject("", "a", {"published": 300}, VhostDetail())
    append_snapshot(broker, {Kind.NODE: [node], Kind.VHOST: [vhost]}, whole={"published": 600}, at_ms=at_ms)
    for role in (Role.VIEWER, (Role.VIEWER, broker, "a")):
        cells = build_overview_view(make_user(None, role), at_ms).cells
        texts = [cells[f"page.confirms{part}"].text for part in ("", ".detail")]
        assert texts == ["Blocked", "by a memory or disk alarm on eu"]


@pytest.mark.parametrize(("source", "text"), [(COUNTERS, "45 s"), (AT_LEAST, "> 45 s"), (ABOUT, "~ 45 s")])
def test_lag_legend_is_as_exact_as_the_headline(source: int, text: str) -> None:
    at_ms, broker = now_ms(), make_broker("eu")
    queue = snapshot_queue("a", "orders", ready=5, time_lag=45, lag_source=source, consumers=1)
    for ago_ms in (10_000, 5_000, 0):
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms - ago_ms)
    view = build_overview_view(make_user(None, Role.VIEWER), at_ms)
    chart = ChartDefinition("lag", "", "", Axis.SECONDS, (Trace("q0", "orders", ""),), floor=5)
    [(_, legend)] = build_legend_rows(chart, view.charts["lag"])
    assert legend == view.cells["page.lag"].text == text
