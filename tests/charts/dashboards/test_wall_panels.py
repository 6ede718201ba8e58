"""Number tiles, sums, thresholds, problem lists, and dashboards in the selected vhost."""

import datetime as dt
import re

import pytest

from brokers.alerts.models import Rule
from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import BrokerObject
from brokers.teams.models import Team
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.charts.plots.chart_metrics import list_metric_choices
from dashboard.dashboards.built_in import build_cluster_dashboard, build_team_dashboard
from dashboard.dashboards.models import Dashboard
from dashboard.shell.live.topics import TOPICS
from tests.charts.dashboards.test_dashboards import MINE, apply, read_live, store
from tests.charts.test_explore_marks import build_alert
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
SUM = "sum=ready:queue:*:name=orders*"


def poll(broker, *, ago_ms=0, extra=(), memory_alarm=0):
    depths = (("mine", "orders", 7), ("mine", "other", 100), ("secret", "orders.eu", 20), *extra)
    node = {"running": 1, "memory_alarm": memory_alarm, "disk_alarm": 0}
    tables = {
        Kind.QUEUE: [snapshot_queue(vhost, name, ready=ready, consumers=1) for vhost, name, ready in depths],
        Kind.VHOST: [
            SnapshotObject("", name, {"ready": ready}, VhostDetail()) for name, ready in (("mine", 107), ("secret", 20))
        ],
        Kind.NODE: [SnapshotObject("", f"rabbit@{broker.name}", node, NodeDetail())],
    }
    append_snapshot(broker, tables, whole={"ready": 127}, at_ms=clock.now_ms() - ago_ms)
    return broker


@pytest.fixture
def shop():
    return poll(make_broker("shop", pk=1), ago_ms=1000)


@pytest.fixture
def user():
    return make_user("operator", Role.OPERATOR)


def list_numbers(view):
    return [(cell.text, cell.state) for key, cell in view.cells.items() if key.endswith(".0")]


def list_verdicts(view):
    return [cell.text for key, cell in view.cells.items() if re.fullmatch(r"p\w+-problems-\w+", key)]


def get_line(view):
    [points] = view.charts.values()
    return next(iter(points.values.values()))


def test_sums_and_numbers_follow_permissions_and_the_selected_vhost(shop, user):
    wall = store(
        a=SUM,
        b=f"{SUM}&show=number&warning=10&critical=25",
        c="top=1:ready:max:queue:*:name=orders*&show=number&warning=10",
        d="sum=ready:broker:*&show=number",
    )
    whole = read_live(user, wall)
    assert (get_line(whole)[-1], list_numbers(whole)) == (27, [("27", "critical"), ("20", "warning"), ("127", "")])
    limited = make_user("limited", (Role.VIEWER, shop, "mine"))
    for view in (read_live(limited, wall), read_live(user, wall, vhost="mine")):
        assert (get_line(view)[-1], list_numbers(view)) == (7, [("7", "ok"), ("7", "ok"), ("107", "")])
    hidden = read_live(limited, wall, vhost="secret")
    assert (hidden.charts, list_numbers(hidden)) == ({}, [("—", "")] * 3)


def test_sum_keeps_the_history_of_a_deleted_queue(user):
    broker = poll(make_broker("shop"), ago_ms=20_000, extra=[("mine", "orders.old", 1000)])
    poll(broker)
    BrokerObject.objects.filter(name="orders.old").update(gone_ms=clock.now_ms())
    assert get_line(read_live(user, store(a=SUM))) == [1027, 27]
    assert "1027" in signed_in(user).get(f"/charts/csv?{SUM}").getvalue().decode()


def test_number_is_not_ok_while_a_broker_is_left_out(shop, user):
    wall, other = store(a=f"{SUM}&show=number&warning=100"), poll(make_broker("other", pk=2))
    assert list_numbers(read_live(user, wall)) == [("54", "ok")]
    for broker, expected in ((other, ("27", "unknown")), (shop, ("—", ""))):
        broker.paused = True
        broker.save()
        assert list_numbers(read_live(user, wall)) == [expected]


def test_cluster_is_healthy_only_if_it_was_checked_on_current_data(shop, user):
    health = build_cluster_dashboard()
    detect_problems(shop)
    assert list_verdicts(read_live(user, health)) == ["Healthy", "Healthy"]
    assert list_verdicts(read_live(user, health, vhost="typo")) == ["Unknown", "Unknown"]
    assert list_verdicts(read_live(make_user("limited", (Role.VIEWER, shop, "mine")), health)) == ["Unknown", "Healthy"]
    detect_problems(poll(shop, memory_alarm=1))
    assert list_verdicts(read_live(user, health))[0] == "1 critical"
    late = TOPICS["dashboard"].view(load_rights(user), {"dashboard": health.key}, dt.UTC, clock.now_ms() + 600_000)
    assert not [cell for cell in late.cells.values() if cell.state == "ok"]


def test_team_verdict_covers_its_own_brokers(user):
    own, other = poll(make_broker("own"), ago_ms=1000, extra=[("mine", "payments", 0)]), poll(make_broker("other"))
    team = Team.objects.create(name="Payments", queues=[{"broker": "", "vhost": "", "name": "payments"}])
    other.paused = True
    other.save()
    wall = build_team_dashboard(team.pk, team.name)
    detect_problems(own)
    assert list_verdicts(read_live(user, wall)) == ["Healthy"]
    detect_problems(poll(own, extra=[("mine", "payments", 0)], memory_alarm=1))
    assert list_verdicts(read_live(user, wall)) == ["1 critical"]


def test_sum_has_a_gap_if_a_broker_was_down_when_the_range_began(user, clock):
    # Both brokers' last polls must fall into the same step.
    clock.freeze()
    poll(poll(make_broker("steady"), ago_ms=20_000))
    poll(poll(make_broker("recovered"), ago_ms=7_200_000))
    assert set(get_line(read_live(user, store(a=SUM)))) - {None} == {54}


def test_unreachable_broker_has_no_numbers(shop, user):
    detect_problems(shop)
    PollState.objects.update(failures=5, failing_since_ms=clock.now_ms() - 60_000)
    detect_problems(shop)
    view = read_live(user, build_cluster_dashboard())
    assert (list_verdicts(view), list_numbers(view)) == (["1 critical", "Unknown"], [("—", "")] * 6)


def test_problem_list_hides_other_vhosts_and_teams(shop, user):
    rule = Rule.objects.create(name="Slow orders", measure="time_lag", kind="queue", above=45, changed_ms=0)
    build_alert(shop, rule, clock.now_ms(), None).save()
    limited = make_user("limited", (Role.OPERATOR, shop, "secret"))
    client, outsider, url = signed_in(user), signed_in(limited), store(limited).get_absolute_url()
    client.post(f"{url}/add-problems", {"area": "all"})
    assert ("Slow orders" in client.get(url).text, "Slow orders" in outsider.get(url).text) == (True, False)
    panel, team = Dashboard.objects.get().get_panels()[0], Team.objects.create(name="Auditors")
    assert outsider.post(f"{url}/add-problems", {"area": "all", "team": team.pk}).status_code == 422
    text = client.post(f"{url}/panels/{panel.id}/problems", {"area": "all", "team": team.pk}, follow=True).text
    assert ("Auditors" in text, "Slow orders" in text) == (True, False)
    assert "Auditors" not in outsider.get(url).text + outsider.get(f"{url}/export").text
    assert outsider.post(f"{url}/delete").status_code == 422


def test_queue_chart_has_the_firing_threshold_and_passes_on_its_usual_range(shop, user):
    firing, _ = (
        Rule.objects.create(name=f"Lag {limit}", measure="time_lag", kind="queue", above=limit, changed_ms=0)
        for limit in (45, 300)
    )
    build_alert(shop, firing, clock.now_ms(), None).save()
    client = signed_in(user)
    card = client.get(build_queue_url(1, "mine", "orders") + "&chart=lag").context["charts"]["lag"]
    assert [line.text for line in card.figure.thresholds] == ["Alert rule above 45 s"]
    url = f"/dashboards/add-panel?{card.explore_url.partition('?')[2]}"
    assert "no usual range yet" in client.post(url, {"name": "New"}, follow=True).text


def test_display_options_survive_export_and_apply(shop, user):
    client = signed_in(user)
    options = {"show_as": "number", "side": "below", "warning_at": "5 GiB", "critical_at": "1.5GB"}
    url = client.get("/charts", {"sum": "disk_free:node:*", **options}).url
    client.post(url.replace("/charts", "/dashboards/add-panel"), {"name": "New"})
    apply(client, client.get("/api/v1/dashboard-file?private=true").text)
    saved, applied = (one.get_panels()[0].chart for one in Dashboard.objects.all())
    assert saved == applied
    assert (saved.is_number, saved.limits.classify(2e9), saved.limits.classify(1e9)) == (True, "warning", "critical")


def test_invalid_options_are_explained(shop, user):
    client = signed_in(user)
    for query, message in (
        ("sum=time_lag:queue:*", "can’t be summed"),
        ("sum=ready", "Invalid sum"),
        (f"{MINE}&warning=nan", "Invalid warning threshold"),
        (f"{MINE}&warning=9&critical=1", "must be above the warning"),
        ("top=1:memory_share:max:node:*&warning=80", "needs a unit"),
        ("top=1:consumer_state:max:queue:*&show=number", "not a quantity"),
    ):
        assert message in client.post(f"/dashboards/add-panel?{query}", {"name": "New"}).text
    assert "needs `series` or `problems`" in apply(client, "{name: New, panels: [{title: Empty}]}").text
    assert not Dashboard.objects.exists()


def test_stored_panel_needs_no_optional_fields(shop, user):
    stored = [{"id": "a", "title": "", "author": None, "chart": "s=tentative:queue:1:mine:orders"}]
    client, old = signed_in(user), Dashboard.objects.create(name="Old", shared=True, stored_panels=stored)
    assert "Tentative state · orders (vhost mine)" in client.get(f"{old.get_absolute_url()}?vhost=secret").text


def test_metric_menu_has_no_duplicates_or_internals():
    labels = [label for _, label in list_metric_choices("")]
    assert (labels[0], len(labels), "Tentative state" in labels) == ("Depth", len(set(labels)), False)


def test_deleted_queue_does_not_look_like_an_outage(shop, user):
    wall = store(a="s=ready:queue:1:mine:orders&show=number", b="s=ready:queue:1:mine:orders")
    before = read_live(user, wall).shape
    assert "deleted" not in signed_in(user).get(wall.get_absolute_url()).text
    BrokerObject.objects.filter(name="orders").update(gone_ms=clock.now_ms())
    page = signed_in(user).get(wall.get_absolute_url()).text
    assert "orders was deleted" in page
    assert "orders (deleted)" in page
    assert read_live(user, wall).shape != before


def test_frame_warns_only_about_the_brokers_on_the_dashboard(shop, user):
    other = poll(make_broker("other"), ago_ms=1000)
    PollState.objects.filter(broker=other).update(failures=3, error_kind="refused")
    own, both = store(a=MINE), store(name="All", a=SUM)
    assert "data-late" not in signed_in(user).get(own.get_absolute_url()).text
    page = signed_in(user).get(both.get_absolute_url()).text
    assert 'data-late="some"' in page
    assert "other is not responding" in page
