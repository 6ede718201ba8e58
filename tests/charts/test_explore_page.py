"""Tests for the Charts page: series, permissions, CSV export and error messages."""

import csv
import html
import re
import time
from typing import Any
from urllib.parse import urlencode

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.models import Role
from dashboard.charts.plots.chart_url import ChartSeries
from tests.charts.conftest import signed_in
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.warren.pages import read_html, strip_volatile_values

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
DAY_MS = 86_400_000
HOSTILE = '=HYPERLINK("http://x","<b>")'


def now() -> int:
    return time.time_ns() // 1_000_000


def make_polled_broker(name: str = "shop", *, ago_ms: int = 0, polls: int = 12, ready: int = 5) -> Broker:
    """Create a broker polled every 5 s until `ago_ms` ago. `mine/orders` grows by one message per poll."""
    broker = make_broker(name)
    store_polls(broker, now() - ago_ms, polls, ready)
    return broker


def store_polls(broker: Broker, until_ms: int, polls: int = 12, ready: int = 5) -> None:
    for number in range(polls):
        at_ms = until_ms - (polls - 1 - number) * 5_000
        queues = [
            snapshot_queue("mine", "orders", ready=ready + number, unacked=1, published=100 * number, memory=1_000_000),
            snapshot_queue("mine", HOSTILE, ready=2, unacked=0),
            snapshot_queue("theirs", "secret", ready=7_654_321, unacked=0),
        ]
        vhosts = [SnapshotObject("", "mine", {"ready": 7 + number}), SnapshotObject("", "theirs", {"ready": 7_654_321})]
        nodes = [SnapshotObject("", "rabbit@one", {"memory_used": 5e8})]
        whole = {"ready": 7_654_328 + number, "connections": 3}
        tables = {Kind.QUEUE: queues, Kind.VHOST: vhosts, Kind.NODE: nodes}
        append_snapshot(broker, tables, whole=whole, at_ms=at_ms)


def format_series(measure: str, kind: str, broker: Broker, vhost: str = "", name: str = "") -> str:
    return ChartSeries(measure, Kind(kind), broker.pk, vhost, name).url_param_value


def build_chart_url(path: str, *series: str, **more: str) -> str:
    return f"/charts{path}?{urlencode([*(('s', one) for one in series), *more.items()])}"


def fetch_points(client: Client, *series: str, **more: str) -> dict[str, Any]:
    told: dict[str, Any] = client.get(build_chart_url("/points", *series, **more)).json()
    return told["charts"]["explore"]


def fetch_page(client: Client, *series: str, **more: str) -> str:
    answer = client.get(build_chart_url("", *series, **more))
    assert answer.status_code == 200
    return html.unescape(read_html(answer))


def drop_nulls(column: list[float | None]) -> list[float]:
    return [value for value in column if value is not None]


def test_series_from_several_brokers_share_the_same_timestamps(viewer: Client) -> None:
    one, other = make_polled_broker("one"), make_polled_broker("other", ready=100)
    told = fetch_points(
        viewer,
        format_series("ready", "queue", one, "mine", "orders"),
        format_series("ready", "queue", other, "mine", "orders"),
        range="5m",
    )
    assert drop_nulls(told["values"]["s0"])[-1] == 16
    assert drop_nulls(told["values"]["s1"])[-1] == 111
    assert len(told["values"]["s0"]) == len(told["values"]["s1"]) == len(told["times"])
    assert len(drop_nulls(told["values"]["s0"])) >= 11
    # Continuous polling leaves no gaps.
    first = next(place for place, value in enumerate(told["values"]["s0"]) if value is not None)
    assert None not in told["values"]["s0"][first:-1]


def test_comparison_without_data_shows_a_notice(viewer: Client) -> None:
    series = format_series("ready", "queue", make_polled_broker(), "mine", "orders")

    def fetch_caption(**asked: str) -> str:
        query = urlencode([("s", series), ("range", "5m"), *asked.items()])
        return str(viewer.get(f"/charts/points?{query}").json()["window"]["says"])

    assert fetch_caption(compare="week").endswith("; no data for last week")
    assert "no data" not in fetch_caption()


def test_empty_time_range_shows_a_notice(viewer: Client) -> None:
    series = format_series("ready", "queue", make_polled_broker(), "mine", "orders")
    end = now() - 3_600_000
    query = urlencode([("s", series), ("from", end - 600_000), ("to", end)])
    assert viewer.get(f"/charts/points?{query}").json()["window"]["says"] == "no data for this time range"


def test_chart_compares_with_the_same_time_yesterday(viewer: Client) -> None:
    broker = make_polled_broker("one", ago_ms=DAY_MS, ready=500)
    store_polls(broker, now())
    series = format_series("ready", "queue", broker, "mine", "orders")
    told = fetch_points(viewer, series, range="5m", compare="day")
    assert drop_nulls(told["values"]["s0"])[-1] == 16
    assert drop_nulls(told["values"]["s0:then"])[-1] == 511
    shown = fetch_page(viewer, series, range="5m", compare="day")
    assert "same time yesterday" in shown


def test_chart_is_limited_to_two_units(viewer: Client) -> None:
    broker = make_polled_broker()
    queue = ("queue", broker, "mine", "orders")
    series = [format_series(measure, *queue) for measure in ("ready", "memory", "publish_rate", "unacked")]
    shown = fetch_page(viewer, *series, range="5m")
    assert "1 series (messages/s) is not shown, because both axes are in use (messages and bytes)" in shown
    assert {key.partition(":")[0] for key in fetch_points(viewer, *series, range="5m")["values"]} == {"s0", "s1", "s3"}
    assert "Remove Published: orders" in shown


def test_series_without_data_shows_the_reason(viewer: Client) -> None:
    broker = make_polled_broker()
    PollState.objects.filter(broker=broker).update(unknown={"queue.memory": "The broker tells no memory."})
    shown = [format_series(name, "queue", broker, "mine", "orders") for name in ("memory", "ready")]
    page = read_html(viewer.get(build_chart_url("", *shown)))
    assert re.findall(r'"why": "([^"]*)"', page) == [
        "The broker tells no memory.",
        "No data for this time range.",
    ]


def test_notice_explains_why_drain_time_is_missing(viewer: Client) -> None:
    series = format_series("drain_time", "queue", make_polled_broker(polls=40), "mine", "orders")
    told = viewer.get(build_chart_url("/points", series, range="5m")).json()
    assert drop_nulls(told["charts"]["explore"]["values"]["s0"]) == []
    assert told["window"]["says"] == "no data for this time range, or the backlog was not shrinking"
    shown = fetch_page(viewer, series, range="5m")
    assert '"missing": "never or unknown"' in shown
    assert "No data for this time range, or the backlog was not shrinking." in shown


def test_objects_with_the_same_name_get_distinct_labels(viewer: Client) -> None:
    broker = make_broker("shop")
    tables = {Kind.QUEUE: [snapshot_queue("mine", "orders")], Kind.EXCHANGE: [SnapshotObject("mine", "orders")]}
    append_snapshot(broker, tables, at_ms=now())
    series = [format_series("publish_rate", kind, broker, "mine", "orders") for kind in ("queue", "exchange")]
    assert "Published: queue orders, exchange orders" in fetch_page(viewer, *series)
    assert "Published · orders: orders" in fetch_page(viewer, series[0])


def test_derived_metrics_can_be_charted(viewer: Client) -> None:
    broker = make_polled_broker()
    told = fetch_points(viewer, format_series("total", "queue", broker, "mine", "orders"), range="5m")
    assert drop_nulls(told["values"]["s0"])[-1] == 17


def test_restricted_user_sees_only_their_vhosts() -> None:
    broker = make_polled_broker()
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    whole = format_series("ready", "broker", broker)
    assert drop_nulls(fetch_points(client, whole, range="5m")["values"]["s0"])[-1] == 18
    assert "shop, sum over 1 vhost" in fetch_page(client, whole, range="5m")
    hidden = [
        format_series("ready", "queue", broker, "theirs", "secret"),
        format_series("memory_used", "node", broker, "", "rabbit@one"),
    ]
    hidden += [format_series("ready", "vhost", broker, "theirs"), format_series("connections", "broker", broker)]
    shown = fetch_page(client, *hidden, range="5m", q="secret")
    assert "7654321" not in shown
    assert "7,654,321" not in shown
    assert "Connections requires access to all of shop." in shown
    assert fetch_points(client, *hidden, range="5m")["values"] == {}
    lines = client.get(build_chart_url("/csv", *hidden, range="5m")).content.decode().splitlines()
    assert lines == ["time"]
    picked = read_html(client.get("/charts/pick?q=e&measure=ready"))
    assert "orders" in picked
    assert "secret" not in picked
    assert "theirs" not in picked


def test_hidden_and_missing_queues_get_identical_responses() -> None:
    broker = make_polled_broker()
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    window = {"from": str(now() - 60_000), "to": str(now())}
    hidden = fetch_page(client, format_series("ready", "queue", broker, "theirs", "secret"), **window)
    BrokerObject.objects.filter(name="secret").delete()
    absent = fetch_page(client, format_series("ready", "queue", broker, "theirs", "secret"), **window)
    assert "has no queue “secret” in vhost “theirs” that you have access to." in hidden
    assert strip_volatile_values(hidden) == strip_volatile_values(absent)


@all_cases(
    ("params", "says"),
    [
        ({"s": "nonsense:queue:1::x"}, "A queue has no metric “nonsense”."),
        ({"s": "ready:queue:999::x"}, "Broker 999 does not exist"),
        ({"s": "<script>alert(1)</script>"}, "Invalid series"),
        ({"from": "1790000000000", "to": "1780000000000"}, "The time range ends before it starts"),
        ({"range": "1y", "step": "1"}, "A step of 1 s is too small."),
        ({"top": "10:ready:mean:queue:999"}, "Broker 999 does not exist"),
    ],
)
def test_invalid_parameters_show_an_error(viewer: Client, params: dict[str, str], says: str) -> None:
    answer = viewer.get(f"/charts?{urlencode(params)}")
    assert answer.status_code == 200
    assert says in html.unescape(read_html(answer))
    assert b"<script>alert" not in answer.content


def test_ranking_produces_a_chart_of_the_top_queues(viewer: Client) -> None:
    broker = make_polled_broker()
    shown = fetch_page(viewer, top=f"2:ready:mean:queue:{broker.pk}", range="5m")
    assert "Top 2 by Ready (average)" in shown
    assert "Ready by queue: secret, orders" in shown
    assert "2 of 3 queues" in shown
    assert '"reloads": false' in shown
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    limited = fetch_page(client, top=f"5:ready:max:queue:{broker.pk}", range="5m")
    assert "secret" not in limited
    assert f"Ready by queue: orders, {HOSTILE}" in limited
    hidden = fetch_page(client, top=f"5:ready:max:queue:{broker.pk}:theirs", range="5m")
    assert "secret" not in hidden
    assert "No queues match." in hidden


def test_ranking_form_redirects_to_the_chart(viewer: Client) -> None:
    broker = make_polled_broker()
    form = {"top_n": "3", "top_of": f"queue:{broker.pk}:mine", "top_measure": "ready", "top_by": "max", "range": "1h"}
    answer = viewer.get(f"/charts?{urlencode(form)}")
    assert answer.status_code == 302
    assert (
        answer.headers["Location"]
        == f"/charts?{urlencode({'top': f'3:ready:max:queue:{broker.pk}:mine', 'range': '1h'})}"
    )


def test_local_times_in_the_url_become_timestamps(viewer: Client) -> None:
    answer = viewer.get("/charts?from=2026-12-23T10:00&to=2026-12-23T11:00")
    assert answer.status_code == 302
    moments = re.fullmatch(r"/charts\?from=(\d{13})&to=(\d{13})", answer.headers["Location"])
    assert moments is not None
    assert int(moments[2]) - int(moments[1]) == 3_600_000
    assert viewer.get(answer.headers["Location"]).status_code == 200


def test_csv_export_has_exact_values(viewer: Client) -> None:
    broker = make_polled_broker()
    series = (
        format_series("ready", "queue", broker, "mine", "orders"),
        format_series("ready", "queue", broker, "mine", HOSTILE),
    )
    answer = viewer.get(build_chart_url("/csv", *series, range="5m"))
    assert answer.headers["Content-Type"] == "text/csv; charset=utf-8"
    assert re.fullmatch(
        r'attachment; filename="warren-\d{8}T\d{6}Z-\d{8}T\d{6}Z\.csv"', answer.headers["Content-Disposition"]
    )
    head, *rows = csv.reader(answer.content.decode().splitlines())
    assert head == ["time", "ready orders (mine · shop)", f"ready {HOSTILE} (mine · shop)"]
    assert [row[1] for row in rows if row[1]][-3:] == ["14", "15", "16"]
    assert all(re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", row[0]) for row in rows)


def test_csv_export_has_one_row_per_poll(viewer: Client) -> None:
    broker = make_broker("shop")
    step = now() // 5_000 * 5_000 - 20_000
    for at_ms, ready in ((step - 4_000, 0), (step + 100, 1), (step + 4_700, 5)):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("mine", "orders", ready=ready)]}, at_ms=at_ms)
    answer = viewer.get(build_chart_url("/csv", format_series("ready", "queue", broker, "mine", "orders"), range="5m"))
    _, *rows = csv.reader(answer.content.decode().splitlines())
    assert [row[1] for row in rows if row[1]] == ["0", "1", "5"]


def test_csv_export_includes_the_polls_of_the_first_and_last_point(viewer: Client) -> None:
    broker = make_broker("shop")
    step = now() // 5_000 * 5_000 - 60_000
    for offset_ms, ready in ((500, 1), (6_000, 2), (11_000, 3), (19_000, 4), (24_000, 5)):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("mine", "orders", ready=ready)]}, at_ms=step + offset_ms)
    series = format_series("ready", "queue", broker, "mine", "orders")
    window = {"from": str(step + 2_000), "to": str(step + 15_500)}
    _, *rows = csv.reader(viewer.get(build_chart_url("/csv", series, **window)).content.decode().splitlines())
    drawn = drop_nulls(fetch_points(viewer, series, **window)["values"]["s0"])
    assert [int(row[1]) for row in rows if row[1]] == drawn == [1, 2, 3, 4]


def test_zooming_does_not_shift_the_peak(viewer: Client) -> None:
    broker = make_broker("shop")
    step = now() // 120_000 * 120_000 - 4 * 3_600_000
    for second in range(0, 600, 30):
        queue = snapshot_queue("mine", "orders", ready=1_000 if second == 330 else 0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=step + second * 1_000)
    series, queue_of = format_series("ready", "queue", broker, "mine", "orders"), {"vhost": "mine", "name": "orders"}
    for later_ms in (0, 50_000, 110_000):
        start = step - 20 * 3_600_000 + later_ms
        # The first one ends in the step of the peak, before the peak itself.
        window = {"from": str(start), "to": str(start + 23 * 3_600_000 if later_ms else step + 300_000)}
        own = viewer.get(f"/brokers/{broker.pk}/queue/points?{urlencode({**queue_of, **window})}").json()["charts"]
        for told, key in ((fetch_points(viewer, series, **window), "s0"), (own["waiting"], "ready")):
            peaks = [at for at, value in zip(told["times"], told["values"][key], strict=True) if value]
            assert peaks == [step + 240_000]


@pytest.mark.parametrize("window", [{"from": "2", "to": "1"}, {"from": "now"}, {"range": "1 month"}])
def test_csv_export_rejects_invalid_time_range(viewer: Client, window: dict[str, str]) -> None:
    answer = viewer.get(
        build_chart_url("/csv", format_series("ready", "queue", make_polled_broker(), "mine", "orders"), **window)
    )
    assert answer.status_code == 422
    assert answer.headers["Content-Type"] == "text/plain"
    assert re.fullmatch(r"[A-Z][^,]+\.\n", read_html(answer))


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_is_independent_of_series_count(viewer: Client) -> None:
    broker = make_polled_broker()
    metrics = ("ready", "unacked", "consumers", "total")
    many = [format_series(metric, "queue", broker, "mine", name) for metric in metrics for name in ("orders", HOSTILE)]
    queries = []
    for series in (many, many[:1], many):
        with CaptureQueriesContext(connection) as asked:
            viewer.get(build_chart_url("", *series, range="5m"))
        queries.append([one["sql"] for one in asked])
    _, one, every = queries
    assert len(every) <= len(one) + 1, "\n".join(every)


def test_picker_searches_objects_by_name(viewer: Client) -> None:
    broker = make_polled_broker()
    drawn = format_series("ready", "queue", broker, "mine", "orders")
    picked = html.unescape(read_html(viewer.get(build_chart_url("/pick", drawn, q="ORD", measure="memory"))))
    both = urlencode([("s", drawn), ("s", format_series("memory", "queue", broker, "mine", "orders"))])
    assert f'href="/charts?{both}&measure=memory&q=ORD"' in picked
    again = html.unescape(read_html(viewer.get(build_chart_url("/pick", drawn, q="orders", measure="ready"))))
    assert "already added" in again
    every = html.unescape(read_html(viewer.get("/charts/pick?measure=ready")))
    kinds = re.findall(r">(broker|vhost|node|exchange|queue) · ", every)
    assert kinds == sorted(kinds, key=["broker", "vhost", "node", "exchange", "queue"].index)
    assert kinds[0] == "broker"
    nothing = read_html(viewer.get("/charts/pick?q=nothing-like-it&measure=ready"))
    assert "No match for" in nothing
    # A node has no messages.
    assert "rabbit@one" not in read_html(viewer.get("/charts/pick?q=rabbit&measure=ready"))
    assert "rabbit@one" in read_html(viewer.get("/charts/pick?q=rabbit&measure=memory_used"))


def test_queue_charts_have_a_link_to_the_charts_page(viewer: Client) -> None:
    broker = make_polled_broker()
    shown = viewer.get(f"/brokers/{broker.pk}/queue?vhost=mine&name=orders&range=15m", headers={"Warren-Refresh": "1"})
    links = [html.unescape(link) for link in re.findall(r'href="([^"]+)" +data-tip="Explore"', read_html(shown))]
    assert len(links) == 4
    explored = html.unescape(read_html(viewer.get(links[0])))
    assert ">Ready<" in explored
    assert ">Unacked<" in explored
    assert "range=15m" in links[0]


def test_viewer_gets_no_note_form(viewer: Client) -> None:
    broker = make_polled_broker()
    assert "Add note" not in fetch_page(viewer, format_series("ready", "queue", broker, "mine", "orders"))


def test_charts_page_starts_empty(viewer: Client) -> None:
    broker = make_polled_broker()
    shown = fetch_page(viewer)
    assert "Empty chart" in shown
    assert "Rates and backlog on shop" in shown
    assert format_series("publish_rate", "broker", broker).replace(":", "%3A") in shown
    assert "data-chart=" not in shown
    nobody = fetch_page(signed_in(make_user("n")))
    assert "have access to any brokers" in nobody
    assert "Add series" not in nobody


def test_pages_offer_to_add_a_broker_if_there_is_none() -> None:
    administrator = signed_in(make_user("a", Role.ADMINISTRATOR))
    for shown in (fetch_page(administrator), read_html(administrator.get("/settings/brokers"))):
        assert "/settings/brokers/add" in shown


def test_selecting_a_vhost_shows_its_longest_queues(viewer: Client) -> None:
    broker = make_polled_broker()
    answer = viewer.get(f"/charts?broker={broker.pk}&vhost=mine&range=5m", follow=True)
    assert f"Ready by queue: orders, {HOSTILE}" in html.unescape(read_html(answer))
    assert answer.context["nav"].scope.vhost == "mine"
    for unknown in ("broker=x", "vhost=missing"):
        assert viewer.get(f"/charts?{unknown}").headers["Location"] == "/charts"
