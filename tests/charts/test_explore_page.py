"""The page of charts over stored figures: what it draws, for whom, and the sentences where it does not."""

from __future__ import annotations

import csv
import html
import re
import time
import urllib.parse
from typing import Any
from urllib.parse import urlencode

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.collect.models import PollState
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.charts.address import ChartedMeasure
from tests.charts.conftest import signed_in
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue
from tests.support.cases import all_cases

pytestmark = pytest.mark.django_db(transaction=True)
DAY_MS = 86_400_000
HOSTILE = '=HYPERLINK("http://x","<b>")'


def now() -> int:
    return time.time_ns() // 1_000_000


def polled(name: str = "shop", *, ago_ms: int = 0, polls: int = 12, ready: int = 5) -> Broker:
    """Make a broker with polls every 5 s up to so long ago: `mine/orders` grows by one a poll."""
    broker = make_broker(name)
    fill(broker, now() - ago_ms, polls, ready)
    return broker


def fill(broker: Broker, until_ms: int, polls: int = 12, ready: int = 5) -> None:
    for number in range(polls):
        at_ms = until_ms - (polls - 1 - number) * 5_000
        queues = [
            seen_queue("mine", "orders", ready=ready + number, unacked=1, published=100 * number, memory=1_000_000),
            seen_queue("mine", HOSTILE, ready=2, unacked=0),
            seen_queue("theirs", "secret", ready=7_654_321, unacked=0),
        ]
        vhosts = [Seen("", "mine", {"ready": 7 + number}), Seen("", "theirs", {"ready": 7_654_321})]
        nodes = [Seen("", "rabbit@one", {"memory_used": 5e8})]
        whole = {"ready": 7_654_328 + number, "connections": 3}
        tables = {Kind.QUEUE: queues, Kind.VHOST: vhosts, Kind.NODE: nodes}
        append_snapshot(broker, tables, whole=whole, at_ms=at_ms)


def text(measure: str, kind: str, broker: Broker, vhost: str = "", name: str = "") -> str:
    return ChartedMeasure(measure, Kind(kind), broker.pk, vhost, name).text


def address(path: str, *series: str, **more: str) -> str:
    return f"/charts{path}?{urlencode([*(('s', one) for one in series), *more.items()])}"


def points(client: Client, *series: str, **more: str) -> dict[str, Any]:
    told: dict[str, Any] = client.get(address("/points", *series, **more)).json()
    return told["charts"]["explore"]


def page(client: Client, *series: str, **more: str) -> str:
    answer = client.get(address("", *series, **more))
    assert answer.status_code == 200
    return html.unescape(answer.content.decode())


def known(column: list[float | None]) -> list[float]:
    return [value for value in column if value is not None]


def test_it_draws_series_of_several_brokers_on_one_grid(viewer: Client) -> None:
    one, other = polled("one"), polled("other", ready=100)
    told = points(
        viewer,
        text("ready", "queue", one, "mine", "orders"),
        text("ready", "queue", other, "mine", "orders"),
        range="5m",
    )
    assert known(told["values"]["s0"])[-1] == 16
    assert known(told["values"]["s1"])[-1] == 111
    assert len(told["values"]["s0"]) == len(told["values"]["s1"]) == len(told["times"])
    assert len(known(told["values"]["s0"])) >= 11
    # No gap in what was polled without one.
    first = next(place for place, value in enumerate(told["values"]["s0"]) if value is not None)
    assert None not in told["values"]["s0"][first:-1]


def test_it_says_that_there_is_nothing_to_compare_with(viewer: Client) -> None:
    series = text("ready", "queue", polled(), "mine", "orders")

    def says(**asked: str) -> str:
        query = urlencode([("s", series), ("range", "5m"), *asked.items()])
        return str(viewer.get(f"/charts/points?{query}").json()["window"]["says"])

    assert says(compare="week").endswith("; no data for last week")
    assert "no data" not in says()


def test_it_says_that_nothing_is_known_of_a_time(viewer: Client) -> None:
    series = text("ready", "queue", polled(), "mine", "orders")
    end = now() - 3_600_000
    query = urlencode([("s", series), ("from", end - 600_000), ("to", end)])
    assert viewer.get(f"/charts/points?{query}").json()["window"]["says"] == "no data for this time range"


def test_it_compares_with_the_same_time_yesterday(viewer: Client) -> None:
    broker = polled("one", ago_ms=DAY_MS, ready=500)
    fill(broker, now())
    series = text("ready", "queue", broker, "mine", "orders")
    told = points(viewer, series, range="5m", compare="day")
    assert known(told["values"]["s0"])[-1] == 16
    assert known(told["values"]["s0:then"])[-1] == 511
    shown = page(viewer, series, range="5m", compare="day")
    assert "Same time yesterday" in shown


def test_it_draws_two_units_and_says_that_a_third_does_not_fit(viewer: Client) -> None:
    broker = polled()
    queue = ("queue", broker, "mine", "orders")
    series = [text(measure, *queue) for measure in ("ready", "memory", "publish_rate", "unacked")]
    shown = page(viewer, *series, range="5m")
    assert "1 series (messages per second) is not shown, because both axes are in use (messages and bytes)" in shown
    assert set(points(viewer, *series, range="5m")["values"]) == {"s0", "s1", "s3"}


def test_it_says_why_nothing_of_a_series_is_known(viewer: Client) -> None:
    broker = polled()
    PollState.objects.filter(broker=broker).update(unknown={"queue.memory": "The broker tells no memory."})
    shown = [text(name, "queue", broker, "mine", "orders") for name in ("memory", "ready")]
    page = viewer.get(address("", *shown)).content.decode()
    assert re.findall(r'data-chart-last="\w+" data-why="([^"]*)"', page) == [
        "The broker tells no memory.",
        "No data for this time range.",
    ]


def test_it_does_not_call_a_backlog_that_grows_unknown(viewer: Client) -> None:
    series = text("drain_time", "queue", polled(polls=40), "mine", "orders")
    told = viewer.get(address("/points", series, range="5m")).json()
    assert known(told["charts"]["explore"]["values"]["s0"]) == []
    assert told["window"]["says"] == "no data for this time range, or the backlog was not shrinking"
    shown = page(viewer, series, range="5m")
    assert '"missing": "never or unknown"' in shown
    assert "No data for this time range, or the backlog was not shrinking." in shown


def test_a_queue_and_an_exchange_of_one_name_are_told_apart(viewer: Client) -> None:
    broker = make_broker("shop")
    tables = {Kind.QUEUE: [seen_queue("mine", "orders")], Kind.EXCHANGE: [Seen("mine", "orders")]}
    append_snapshot(broker, tables, at_ms=now())
    series = [text("publish_rate", kind, broker, "mine", "orders") for kind in ("queue", "exchange")]
    assert "Chart of Published · queue orders, Published · exchange orders" in page(viewer, *series)
    assert "Chart of Published · orders" in page(viewer, series[0])


def test_it_draws_what_is_derived(viewer: Client) -> None:
    broker = polled()
    told = points(viewer, text("total", "queue", broker, "mine", "orders"), range="5m")
    assert known(told["values"]["s0"])[-1] == 17


def test_a_person_sees_sums_over_their_vhosts_and_nothing_else() -> None:
    broker = polled()
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    whole = text("ready", "broker", broker)
    assert known(points(client, whole, range="5m")["values"]["s0"])[-1] == 18
    assert "shop, sum over 1 vhost" in page(client, whole, range="5m")
    hidden = [text("ready", "queue", broker, "theirs", "secret"), text("memory_used", "node", broker, "", "rabbit@one")]
    hidden += [text("ready", "vhost", broker, "theirs"), text("connections", "broker", broker)]
    shown = page(client, *hidden, range="5m", q="secret")
    assert "7654321" not in shown
    assert "7,654,321" not in shown
    assert "Connections requires access to all of shop." in shown
    assert points(client, *hidden, range="5m")["values"] == {}
    lines = client.get(address("/csv", *hidden, range="5m")).content.decode().splitlines()
    assert lines == ["time"]
    picked = client.get("/charts/pick?q=e&measure=ready").content.decode()
    assert "orders" in picked
    assert "secret" not in picked
    assert "theirs" not in picked


def test_it_answers_alike_for_what_is_hidden_and_what_is_not_there() -> None:
    broker = polled()
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    hidden = page(client, text("ready", "queue", broker, "theirs", "secret"))
    absent = page(client, text("ready", "queue", broker, "theirs", "secreT"))
    assert "has no queue “secret” in vhost “theirs” that you have access to." in hidden
    plain = re.compile(r'csrf\w*" value="[^"]+"|X-CSRFToken": "[^"]+"|data-now="\d+"')
    assert plain.sub("", hidden).replace("secret", "secreT") == plain.sub("", absent)


@all_cases(
    ("params", "says"),
    [
        ({"s": "nonsense:queue:1::x"}, "A queue has no metric “nonsense”."),
        ({"s": "ready:queue:999::x"}, "Broker 999 does not exist"),
        ({"s": "<script>alert(1)</script>"}, "Invalid series"),
        ({"from": "1790000000000", "to": "1780000000000"}, "The time range ends before it starts"),
        ({"range": "1y", "step": "1"}, "A step of 1 s is too small."),
        ({"top": "10:ready:mean:queue:999"}, "Broker 999 does not exist"),
        ({"top_of": "queue:999", "top_n": "50", "top_measure": "ready", "top_by": "mean"}, "1 to 10 series"),
    ],
)
def test_it_says_what_can_not_be_shown(viewer: Client, params: dict[str, str], says: str) -> None:
    answer = viewer.get(f"/charts?{urlencode(params)}")
    assert answer.status_code == 200
    assert says in html.unescape(answer.content.decode())
    assert b"<script>alert" not in answer.content


def test_it_takes_top_lists_for_series(viewer: Client) -> None:
    broker = polled()
    shown = page(viewer, top=f"2:ready:mean:queue:{broker.pk}", range="5m")
    assert "Top 2 queues on shop by Ready (average over 5 min)" in shown
    assert shown.index(">secret<") < shown.index(">orders<")
    assert 'data-ranked="yes"' in shown
    # The ranking is that of the page's opening; the page says so, and how to have it anew.
    assert re.search(r"ranked at \d\d:\d\d:\d\d", shown)
    again = urlencode({"top": f"2:ready:mean:queue:{broker.pk}", "range": "5m"}, safe=":")
    assert f'href="?{again}">Update ranking</a>' in urllib.parse.unquote(shown)
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    limited = page(client, top=f"5:ready:max:queue:{broker.pk}", range="5m")
    assert "secret" not in limited
    assert limited.index(">orders<") < limited.index(f">{HOSTILE}<")
    hidden = page(client, top=f"5:ready:max:queue:{broker.pk}:theirs", range="5m")
    assert "shop has no queues in vhost “theirs” that you have access to." in hidden


def test_it_adds_a_top_list_by_its_form(viewer: Client) -> None:
    broker = polled()
    form = {"top_n": "3", "top_of": f"queue:{broker.pk}:mine", "top_measure": "ready", "top_by": "max", "range": "1h"}
    answer = viewer.get(f"/charts?{urlencode(form)}")
    assert answer.status_code == 302
    assert (
        answer.headers["Location"]
        == f"/charts?{urlencode({'top': f'3:ready:max:queue:{broker.pk}:mine', 'range': '1h'})}"
    )


def test_an_address_with_local_times_becomes_one_with_moments(viewer: Client) -> None:
    answer = viewer.get("/charts?from=2026-12-23T10:00&to=2026-12-23T11:00")
    assert answer.status_code == 302
    moments = re.fullmatch(r"/charts\?from=(\d{13})&to=(\d{13})", answer.headers["Location"])
    assert moments is not None
    assert int(moments[2]) - int(moments[1]) == 3_600_000
    assert viewer.get(answer.headers["Location"]).status_code == 200


def test_it_gives_exact_values_as_csv(viewer: Client) -> None:
    broker = polled()
    series = (text("ready", "queue", broker, "mine", "orders"), text("ready", "queue", broker, "mine", HOSTILE))
    answer = viewer.get(address("/csv", *series, range="5m"))
    assert answer.headers["Content-Type"] == "text/csv; charset=utf-8"
    assert re.fullmatch(
        r'attachment; filename="warren-\d{8}T\d{6}Z-\d{8}T\d{6}Z\.csv"', answer.headers["Content-Disposition"]
    )
    head, *rows = csv.reader(answer.content.decode().splitlines())
    assert head == ["time", "ready orders (mine · shop)", f"ready {HOSTILE} (mine · shop)"]
    assert [row[1] for row in rows if row[1]][-3:] == ["14", "15", "16"]
    assert all(re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", row[0]) for row in rows)


def test_two_polls_in_one_step_of_the_chart_are_two_rows_of_the_file(viewer: Client) -> None:
    broker = make_broker("shop")
    step = now() // 5_000 * 5_000 - 20_000
    for at_ms, ready in ((step - 4_000, 0), (step + 100, 1), (step + 4_700, 5)):
        append_snapshot(broker, {Kind.QUEUE: [seen_queue("mine", "orders", ready=ready)]}, at_ms=at_ms)
    answer = viewer.get(address("/csv", text("ready", "queue", broker, "mine", "orders"), range="5m"))
    _, *rows = csv.reader(answer.content.decode().splitlines())
    assert [row[1] for row in rows if row[1]] == ["0", "1", "5"]


def test_a_peak_stands_at_the_same_time_in_every_window(viewer: Client) -> None:
    broker = make_broker("shop")
    step = now() // 120_000 * 120_000 - 4 * 3_600_000
    for second in range(0, 600, 30):
        queue = seen_queue("mine", "orders", ready=1_000 if second == 330 else 0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=step + second * 1_000)
    series, queue_of = text("ready", "queue", broker, "mine", "orders"), {"vhost": "mine", "name": "orders"}
    for later_ms in (0, 50_000, 110_000):
        start = step - 20 * 3_600_000 + later_ms
        # The first one ends in the step of the peak, before the peak itself.
        window = {"from": str(start), "to": str(start + 23 * 3_600_000 if later_ms else step + 300_000)}
        own = viewer.get(f"/brokers/{broker.pk}/queue/points?{urlencode({**queue_of, **window})}").json()["charts"]
        for told, key in ((points(viewer, series, **window), "s0"), (own["waiting"], "ready")):
            peaks = [at for at, value in zip(told["times"], told["values"][key], strict=True) if value]
            assert peaks == [step + 240_000]


@pytest.mark.parametrize("window", [{"from": "2", "to": "1"}, {"from": "now"}, {"range": "1 year"}])
def test_a_window_that_makes_no_sense_is_no_file_of_another(viewer: Client, window: dict[str, str]) -> None:
    answer = viewer.get(address("/csv", text("ready", "queue", polled(), "mine", "orders"), **window))
    assert answer.status_code == 422
    assert answer.headers["Content-Type"] == "text/plain"
    assert re.fullmatch(r"[A-Z][^,]+\.\n", answer.content.decode())


@pytest.mark.usefixtures("without_problem_badge")
def test_its_queries_do_not_grow_with_its_series(viewer: Client) -> None:
    broker = polled()
    metrics = ("ready", "unacked", "consumers", "total")
    many = [text(metric, "queue", broker, "mine", name) for metric in metrics for name in ("orders", HOSTILE)]
    queries = []
    for series in (many, many[:1], many):
        with CaptureQueriesContext(connection) as asked:
            viewer.get(address("", *series, range="5m"))
        queries.append([one["sql"] for one in asked])
    _, one, every = queries
    assert len(every) <= len(one) + 1, "\n".join(every)


def test_it_finds_objects_by_what_is_typed(viewer: Client) -> None:
    broker = polled()
    drawn = text("ready", "queue", broker, "mine", "orders")
    picked = html.unescape(viewer.get(address("/pick", drawn, q="ORD", measure="memory")).content.decode())
    both = urlencode([("s", drawn), ("s", text("memory", "queue", broker, "mine", "orders"))])
    assert f'href="/charts?{both}"' in picked
    again = html.unescape(viewer.get(address("/pick", drawn, q="orders", measure="ready")).content.decode())
    assert "already added" in again
    every = html.unescape(viewer.get("/charts/pick?measure=ready").content.decode())
    kinds = re.findall(r">(broker|vhost|node|exchange|queue) · ", every)
    assert kinds == sorted(kinds, key=["broker", "vhost", "node", "exchange", "queue"].index)
    assert kinds[0] == "broker"
    nothing = viewer.get("/charts/pick?q=nothing-like-it&measure=ready").content.decode()
    assert "No match for" in nothing
    # A node has no messages.
    assert "rabbit@one" not in viewer.get("/charts/pick?q=rabbit&measure=ready").content.decode()
    assert "rabbit@one" in viewer.get("/charts/pick?q=rabbit&measure=memory_used").content.decode()


def test_it_leads_from_a_queues_chart_to_the_same_view(viewer: Client) -> None:
    broker = polled()
    shown = viewer.get(f"/brokers/{broker.pk}/queue?{urlencode({'vhost': 'mine', 'name': 'orders', 'range': '15m'})}")
    links = [html.unescape(link) for link in re.findall(r'href="([^"]+)" data-chart-explore', shown.content.decode())]
    assert len(links) == 4
    explored = html.unescape(viewer.get(links[0]).content.decode())
    assert ">Ready<" in explored
    assert ">Unacked<" in explored
    assert "range=15m" in links[0]


def test_a_viewer_is_offered_no_form(viewer: Client) -> None:
    broker = polled()
    assert "Add note" not in page(viewer, text("ready", "queue", broker, "mine", "orders"))


def test_it_begins_empty(viewer: Client) -> None:
    broker = polled()
    shown = page(viewer)
    assert "Empty chart" in shown
    assert "Rates and backlog on shop" in shown
    assert text("publish_rate", "broker", broker).replace(":", "%3A") in shown
    assert "plotly" not in shown
    nobody = page(signed_in(make_user("n")))
    assert "have access to any brokers" in nobody
    assert "Add series" not in nobody


def test_it_leads_to_the_first_broker_where_there_is_none() -> None:
    administrator = signed_in(make_user("a", Role.ADMINISTRATOR))
    for shown in (page(administrator), administrator.get("/settings/collector").content.decode()):
        assert "/settings/brokers/add" in shown


def test_scope_opens_a_chart_of_its_deepest_queues(viewer: Client) -> None:
    broker = polled()
    answer = viewer.get(f"/charts?broker={broker.pk}&vhost=mine&range=5m", follow=True)
    assert "Top 5 queues in mine on shop by Ready" in answer.content.decode()
    for unknown in ("broker=x", "vhost=missing"):
        assert viewer.get(f"/charts?{unknown}").headers["Location"] == "/charts"
