"""The report's contents, their permissions, and their agreement with the pages that it links to."""

import random

import msgspec
import numpy as np
import pytest

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.detection.detectors.limits.state import LimitKey, Resource, Scope, State, Usage
from brokers.findings.faults import ProblemIdentity
from brokers.findings.models import DetectorRecord
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from dashboard.charts.queries.page import read_chart_points
from tests.problems.cluster import Cluster
from tests.reports.scene import MIB, MONDAY, NODE, NOW, add_node_history, add_problem
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.notifying import store_occurrence
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate


def open_report(user, **query):
    """Return the user's client, and the page's context and text."""
    client = signed_in(user)
    response = client.get("/report", query)
    assert response.status_code == 200
    return client, response.context, Page(response).text


def count_listed(client, url):
    page = client.get(url).context["page"]
    return page.page.paginator.count + len(page.system)


def test_week_lists_problems_with_duration_and_preceding_change(scene):
    report = make_api_client(make_user(None, Role.ADMINISTRATOR)).get("/report")
    problems = [
        (one["title"], one["name"], one["duration_s"], one["preceding_change"] and one["preceding_change"]["title"])
        for one in report["problems"]
    ]
    assert problems == [
        ("Losing messages", "index", 720, None),
        ("Falling behind", "orders", 2700, "Deploy: v2"),
        ("No consumers", "mail", 300, None),
    ]
    assert (report["resolved_problem_count"], report["open_problem_count"], report["replay_count"]) == (3, 0, 2)
    assert [one["vhost"] for one in report["access_changes"]] == ["blue", "green"]


@pytest.mark.parametrize("days", [7, 365])
@pytest.mark.parametrize("reader", ["administrator", "team", "vhost"])
def test_figures_equal_those_on_the_linked_pages(scene, reader, days):
    own = {"source": "system", "severity": "critical", "title": "Backups are failing", "ended_ms": MONDAY - HOUR_MS}
    store_occurrence(ProblemIdentity(0, "backup", "", "", "failed"), started_ms=MONDAY - DAY_MS, **own)
    user = make_user(None, (Role.OPERATOR, scene.broker, "blue") if reader == "vhost" else Role.ADMINISTRATOR)
    client, context, text = open_report(user, range=f"{days}d", team=scene.orders.pk if reader == "team" else "")
    report = context["report"]

    expected = {"administrator": 4, "team": 1, "vhost": 2}[reader] + (days > 7)
    assert report.problems.resolved_count == count_listed(client, context["history_url"]) == expected
    assert f"{expected} resolved" in text
    for problem in report.problems.worst:
        linked = Page.open(client, problem.url).text
        assert problem.row.title in linked
        assert problem.duration_text in linked
        if problem.change:
            assert client.get(problem.url).context["details"].before[0] == problem.change

    replays = {row.key: row for row in client.get(context["replays_url"]).context["list"].rows}
    assert report.replays
    for row in report.replays:
        assert (row.sent_count_text, row.needs) == (replays[row.key].sent_count_text, replays[row.key].needs)
        assert row.replay.result.headline in Page.open(client, f"/replays/{row.replay.job.pk}").text

    events = [event for _, day in client.get(context["access_url"]).context["timeline_days"] for event in day]
    assert report.access_changes == [event for event in events if reader != "team" or event.vhost == "blue"] != []


def test_open_problem_is_counted_as_on_the_open_tab(scene, clock):
    down = snapshot_queue("blue", "orders", detail=QueueDetail(type="classic", state="crashed"), ready=0)
    for _ in range(30):
        clock.advance(5)
        objects = {Kind.VHOST: [SnapshotObject("", "blue")], Kind.QUEUE: [down]}
        append_snapshot(scene.broker, objects, whole={}, at_ms=clock.now_ms)
    detect_problems(scene.broker)
    client, context, text = open_report(make_user(None, Role.VIEWER), team=scene.orders.pk)
    assert context["report"].problems.open_count == count_listed(client, context["open_url"]) == 1
    assert "1 still open" in text


def test_counts_and_worst_problems_stay_exact_beyond_the_history_page(scene):
    generator = random.Random(1)
    minutes = generator.sample(range(700, 5000), 1200)
    for number, length in enumerate(minutes):
        add_problem(
            scene.broker, "blue", ("orders", "mail")[number % 2], MONDAY - 300 * DAY_MS + number * HOUR_MS, length
        )
    api = make_api_client(make_user(None, Role.VIEWER))
    report = api.get(f"/report?from=now-365d&team_id={scene.orders.pk}")
    listed = api.get(f"/problems?from=now-365d&owner={scene.orders.pk}&recommendation=false")
    assert report["resolved_problem_count"] == listed["total"] == 602
    assert [one["duration_s"] / 60 for one in report["problems"]] == sorted(minutes[::2], reverse=True)[:25]


def test_peaks_equal_the_linked_charts(scene):
    add_node_history(scene.broker, 14)
    state = State(usages={LimitKey(Scope.NODE, NODE, Resource.CONNECTIONS): Usage(100)})
    DetectorRecord.objects.create(broker=scene.broker, detector="limits", state=msgspec.msgpack.encode(state))
    client, context, text = open_report(make_user(None, Role.VIEWER))
    for expected in ("900 MiB 90% of 1,000 MiB", "40 GiB Alarm below 50 MiB", "75 75% of 100"):
        assert expected in text
    for peak in context["report"].peaks:
        points = read_chart_points(client.get(peak.url).context["shown"]).points
        band = points.columns["s0:low" if peak.metric == "disk_free" else "s0:high"]
        assert peak.value == (np.nanmin(band) if peak.metric == "disk_free" else np.nanmax(band))


def test_limit_that_changed_within_a_step_is_no_average(scene):
    add_node_history(scene.broker, 14, limit_at_spike=600)
    memory = make_api_client(make_user(None, Role.VIEWER)).get("/report?from=now-14d")["peaks"][0]
    assert memory["limit"] == pytest.approx(600 * MIB, rel=0.001)


@pytest.mark.parametrize("period", ["now-1d", "now-7d", "now-365d"])
def test_trend_is_a_straight_line_whatever_the_period(scene, period):
    add_node_history(scene.broker, 14)
    memory, disk, _ = make_api_client(make_user(None, Role.VIEWER)).get(f"/report?from={period}")["peaks"]
    assert memory["trend_per_day"] == pytest.approx(10 * MIB, rel=0.02)
    assert disk["trend_per_day"] == pytest.approx(-100 * MIB, rel=0.02)
    # 300 MiB of memory last 30 days, and the disk more than a year.
    assert memory["trend_reaches_limit_at"].startswith("2025-12-23")
    assert disk["trend_reaches_limit_at"] is None


@pytest.mark.parametrize(("days", "trend"), [(6, "Needs a week of history"), (7, "Reaches the limit around")])
def test_trend_requires_a_week_of_history(scene, days, trend):
    add_node_history(scene.broker, days)
    _, _, text = open_report(make_user(None, Role.VIEWER))
    assert "Straight-line trend" in text
    assert trend in text
    assert ("per week" in text) == (days == 7)


def test_reader_of_one_vhost_sees_nothing_else(scene):
    add_node_history(scene.broker, 7)
    user = make_user(None, (Role.VIEWER, scene.broker, "blue"))
    _, _, text = open_report(user)
    api = make_api_client(user)
    report = api.get("/report")
    for hidden in ("green", "index", "Search", NODE, "app-blue"):
        assert hidden not in text + str(report)
    assert (report["resolved_problem_count"], report["replay_count"], report["access_changes"]) == (2, 1, None)
    assert "require the operator role" in text
    assert api.status(f"/report?team_id={scene.search.pk}") == 404
    assert signed_in(user).get("/report", {"team": scene.search.pk}).status_code == 404


def test_names_stay_text(scene):
    add_problem(scene.broker, "blue", "<img src=x>", NOW - DAY_MS, 1, "<b>rule</b>")
    html = signed_in(make_user(None, Role.VIEWER)).get("/report").text
    assert "&lt;img src=x&gt;" in html
    assert "<b>rule" not in html


def test_invalid_periods_are_explained(scene):
    user = make_user(None, Role.VIEWER)
    assert "in the future" in open_report(user, **{"from": "2099-01-01"})[2]
    assert "Unknown time range" in open_report(user, range="soon")[2]
    assert "0 resolved" in open_report(user, to="1970-01-02", vhost="\0")[2]
    api = make_api_client(user)
    for query in ("from=soon", "from=now-1h&to=now-2h", "from=2099-01-01T00:00:00Z", "to=0"):
        assert api.status(f"/report?{query}") == 422, query


def test_open_problems_stay_while_the_broker_has_no_current_data(clock, db):
    shop = Cluster(clock)
    shop.faults["pay.a"] = "stalled"
    shop.run(300)
    clock.advance(600)
    [problem] = shop.problems.inactive
    assert problem.lacks_data
    _, context, text = open_report(make_user(None, Role.VIEWER))
    assert "Stalled" in [one.row.title for one in context["report"].problems.worst]
    assert "No data before" in text
