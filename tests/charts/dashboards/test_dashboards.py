"""Who can see and change a dashboard, concurrent edits, and dashboard files."""

import datetime as dt
import html
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from urllib.parse import parse_qs

import pytest
from django.db import connection

from brokers.alerts.models import Rule
from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.selection import NameSelection
from brokers.teams.models import Team
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditChange, AuditEntry, Role
from dashboard.accounts.rights import load_rights
from dashboard.charts.plots.chart_url import parse_chart_url
from dashboard.dashboards import actions
from dashboard.dashboards.models import MAX_PANELS, Dashboard, Panel
from dashboard.dashboards.page import UNAVAILABLE_SHAPE
from dashboard.dashboards.queries import Viewer, compute_revision
from dashboard.shell.live.snapshot_watcher import DASHBOARDS, DatabaseState, find_changed_brokers, read_database_state
from dashboard.shell.live.topics import TOPICS
from tests.charts.test_explore_marks import build_alert
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
MINE, SECRET = "s=ready:queue:1:mine:orders", "s=ready:queue:1:secret-vhost:secret-queue"
EXAMPLE = (
    (Path(__file__).parents[3] / "docs/guides/monitor/charts.md").read_text().split("```yaml\n")[1].split("```")[0]
)


@pytest.fixture(autouse=True)
def shop():
    broker = make_broker("shop", pk=1)
    tables = {
        Kind.QUEUE: [
            snapshot_queue("mine", "orders", ready=7),
            snapshot_queue("secret-vhost", "secret-queue", ready=9),
        ],
        Kind.VHOST: [SnapshotObject("", name, {"ready": 7}, VhostDetail()) for name in ("mine", "secret-vhost")],
        Kind.NODE: [SnapshotObject("", "rabbit@secret-node", {"running": 1}, NodeDetail())],
    }
    append_snapshot(broker, tables, whole={"ready": 16})
    return broker


@pytest.fixture
def limited(shop):
    return make_user("limited", (Role.OPERATOR, shop, "mine"))


@pytest.fixture
def operator():
    return signed_in(make_user("operator", Role.OPERATOR))


def store(owner=None, *, shared=True, name="Wall", **charts):
    dashboard = Dashboard(name=name, owner=owner, shared=shared)
    dashboard.set_panels(Panel(parse_chart_url(parse_qs(query)), "", key) for key, query in charts.items())
    dashboard.save()
    return dashboard


def read_live(user, dashboard, **params):
    return TOPICS["dashboard"].view(load_rights(user), {"dashboard": dashboard.key, **params}, dt.UTC, clock.now_ms())


def apply(client, text, query=""):
    return client.post(f"/api/v1/dashboard-file/apply?{query}", text, content_type="application/octet-stream")


def open_editor(client, dashboard, query):
    """Open the first panel on the Charts page, with its chart changed to `query`."""
    token = re.search(r'panel=([\w.]+)">Edit chart', client.get(dashboard.get_absolute_url()).text)[1]
    return Page(client.get(f"/charts?{query}&panel={token}"))


def test_limited_viewer_gets_no_hidden_names(limited, operator):
    wall = store(a=f"{MINE}&{SECRET}", b=SECRET, c="top=5:ready:max:queue:*", d="top=5:ready:max:queue:*:name=secret*")
    hidden, client, url = store(name="secret plans", a=SECRET), signed_in(limited), wall.get_absolute_url()
    operator.post(f"{url}/panels/b/rename", {"title": "secret title"})
    assert "secret title" in operator.get(url).text
    for path in (url, f"{url}/export", "/dashboards", "/api/v1/dashboard-file", "/find/suggestions?q=dashboards"):
        text = client.get(path).text
        assert ("Wall" in text, "secret" in text) == (True, False), path
    assert client.get(hidden.get_absolute_url()).status_code == 404
    charts = read_live(limited, wall).charts.values()
    assert [{values[-1] for values in points.values.values()} for points in charts] == [{7}, {7}]
    client.post(f"{url}/duplicate", {"name": "Own"})
    panels = limited.dashboards.get(shared=False).stored_panels
    assert (len(panels), "secret" in str(panels)) == (2, False)


def test_only_editors_can_change_a_dashboard(limited, operator):
    viewer = make_user("viewer", Role.VIEWER)
    private, shared = store(viewer, shared=False, a=MINE), store(a=MINE)
    before, client = list(Dashboard.objects.values()), signed_in(limited)
    for verb in ("rename", "share", "unshare", "delete", *(f"panels/a/{one}" for one in ("save", "move", "remove"))):
        assert operator.post(f"/dashboards/{private.pk}/{verb}").status_code == 404
        assert client.post(f"/dashboards/{shared.pk}/{verb}").status_code == 403
    assert client.post(f"/dashboards/add-panel?{MINE}", {"dashboard": shared.pk}).status_code == 422
    assert apply(client, "{name: Wall, panels: []}").status_code == 403
    assert "Only the owner" in operator.post(f"/dashboards/{shared.pk}/unshare").text
    assert "requires the operator role" in signed_in(viewer).post(f"/dashboards/{private.pk}/share").text
    assert AuditEntry.objects.get(action="dashboard.share").outcome == "refused"
    assert list(Dashboard.objects.values()) == before
    assert read_live(viewer, private, personal=True).charts
    assert read_live(viewer, private).shape == read_live(limited, private, personal=True).shape == UNAVAILABLE_SHAPE


def test_limited_owner_cannot_destroy_hidden_series(limited):
    wall, client = store(limited, a=f"{MINE}&{SECRET}", b=SECRET, c=MINE), signed_in(limited)
    url = wall.get_absolute_url()
    for verb in ("delete", "unshare", "panels/a/remove"):
        assert "series that you can’t see" in client.post(f"{url}/{verb}").text
    assert client.post(f"{url}/panels/b/remove").status_code == 404
    assert apply(client, client.get(f"{url}/export").text).json()["same"] == 1
    assert apply(client, "{name: Wall, panels: []}").status_code == 409
    assert apply(client, "{name: Other, panels: []}", "prune=true").status_code == 409
    open_editor(client, wall, MINE.replace("ready", "unacked")).press("Save panel")
    client.post(f"{url}/panels/a/move", {"position": 1})
    panels = Dashboard.objects.get().get_panels()
    assert [panel.id for panel in panels] == ["b", "c", "a"]
    assert [(one.measure, one.name) for one in panels[2].chart.sources] == [
        ("unacked", "orders"),
        ("ready", "secret-queue"),
    ]
    logged = str(list(AuditChange.objects.values()))
    assert ("unacked" in logged, "secret" in logged) == (True, False)


def test_author_sees_their_pattern_before_it_matches(limited):
    url = "/dashboards/add-panel?top=5:ready:max:queue:*:name=future*"
    text = signed_in(limited).post(url, {"name": "Soon"}, follow=True).text
    assert "Ready by queue · future*" in text
    assert "No queues match" in text


def test_stale_warning_covers_only_charted_brokers(shop, operator):
    url = store(a="top=5:ready:max:queue:*").get_absolute_url() + "?fullscreen=1"
    make_broker("unused", pk=2, paused=True)
    assert "data-late" not in operator.get(url).text
    shop.paused = True
    shop.save()
    assert "data-late" in operator.get(url).text


def test_second_edit_of_a_chart_is_offered_as_a_new_panel(operator):
    wall = store(a=MINE)
    first, second = open_editor(operator, wall, SECRET), open_editor(operator, wall, f"{MINE}&{SECRET}")
    first.press("Save panel")
    second.press("Save panel").follow("Add as new panel…").press("Add panel", dashboard=wall.pk)
    assert [len(panel.chart.sources) for panel in Dashboard.objects.get().get_panels()] == [1, 2]


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_concurrent_additions_are_all_kept():
    wall = store(a=MINE)

    def add(_number):
        actions.add_panel(get_command_line_actor(), wall, Panel(wall.get_panels()[0].chart))
        connection.close()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(12)))
    assert len(Dashboard.objects.get().stored_panels) == 13


def test_invalid_additions_change_nothing(limited):
    full = store(limited, shared=False, **{f"p{number}": MINE for number in range(MAX_PANELS)})
    client = signed_in(limited)
    for query, data, message in (
        (MINE, {"dashboard": full.pk}, "at most 24 panels"),
        (MINE, {"name": "Wall"}, "You already have a private dashboard"),
        (MINE, {}, "Enter a name"),
        (SECRET, {"name": "New"}, "don’t have access"),
        ("s=x", {"name": "New"}, "Invalid series"),
    ):
        assert message in client.post(f"/dashboards/add-panel?{query}", data).text
    assert Dashboard.objects.get().stored_panels == full.stored_panels


def test_dashboards_follow_renames_and_survive_removals(shop, limited, operator):
    team = Team.objects.create(name="Payments")
    url = store(limited, a=MINE, b=f"top=5:ready:max:queue:*:team={team.pk}").get_absolute_url()
    store(limited, shared=False)
    shop.name, team.name = "store", "Billing"
    shop.save()
    team.save()
    assert re.findall(r"(?:broker|team): (\w+)", operator.get(f"{url}/export").text) == ["store", "Billing"]
    for row in (limited, team, shop):
        row.delete()
    assert operator.get(url).text.count("broker or team was removed") == 2
    assert operator.post(f"{url}/panels/a/remove").status_code == operator.post(f"{url}/delete").status_code == 302
    assert not Dashboard.objects.exists()


def test_built_in_dashboards_can_be_duplicated_but_not_changed(limited, operator):
    team = Team.objects.create(name="Payments", queues=[{"name": "*"}])
    assert f"/dashboards/team-{team.pk}" in operator.get(f"/settings/teams/{team.pk}").text
    for key, count in ((f"team-{team.pk}", 11), ("cluster-health", 20)):
        url = f"/dashboards/{key}"
        assert "secret" in operator.get(url).text
        text = signed_in(limited).get(url).text
        assert ("data-chart=" in text, "secret" in text) == (True, False)
        assert operator.post(f"{url}/delete").status_code == 403
        operator.post(f"{url}/duplicate", {"name": key})
        assert len(Dashboard.objects.get(name=key).stored_panels) == count
    assert apply(operator, operator.get("/api/v1/dashboard-file?private=true").text, "private=true").json()["same"] == 2


def test_change_reaches_open_pages_without_a_poll():
    before = read_database_state(DatabaseState(), clock.now_ms())
    store()
    assert DASHBOARDS in find_changed_brokers(before, read_database_state(before, clock.now_ms()))


def test_documented_file_is_previewed_and_round_trips(operator):
    Team.objects.create(name="Payments")
    preview = Page.open(operator, "/dashboards/apply").press("Preview", text=EXAMPLE)
    assert not Dashboard.objects.exists()
    preview.press("Apply", text=EXAMPLE)
    for text in (EXAMPLE, operator.get(f"/dashboards/{Dashboard.objects.get().pk}/export").text):
        result = apply(operator, text, "private=true").json()
        assert result["same"] == 1
        assert "has no queue “orders”" in result["warnings"][0]
    changed = apply(operator, EXAMPLE.replace("top: 3", "top: 4"), "private=true").json()["changed"]
    assert list(changed["Checkout"]) == ["panel 4"]


def test_file_errors_name_their_place(operator):
    for old, new, message in (
        ("time_lag", "lag", "Line 8: panels: Entry 2, series 1: Unknown queue metric"),
        ("time_lag", "timelag", "Similar names: time_lag"),
        ("compare", "compar", "Line 6: panels: Entry 1, compar: Unknown field"),
        ("vhost: /, ", "", "For one queue, set exactly"),
        ("shop", "shoq", "Checkout: panel 1: There is no broker"),
        ("Payments", "Nobody", "Checkout: panel 3: There is no team"),
        (EXAMPLE, "[]", "would delete every dashboard"),
    ):
        assert message in apply(operator, EXAMPLE.replace(old, new), "prune=true").text
    assert not Dashboard.objects.exists()


def test_team_is_hidden_until_a_limited_user_joins_it(limited):
    team, client = Team.objects.create(name="secret-team"), signed_in(limited)
    url, top = f"/dashboards/team-{team.pk}", f"top=5:ready:max:queue:1:mine:team={team.pk}"
    wall = store(a=MINE, b=top)
    wall_url = wall.get_absolute_url()
    for path in ("/dashboards", wall_url, f"{wall_url}/export", "/find/suggestions?q=secret"):
        assert "secret-team" not in client.get(path).text, path
    assert client.get(url).status_code == client.get(f"{url}/export").status_code == 404
    assert "don’t have access" in client.post(f"/dashboards/add-panel?{top}", {"name": "New"}).text
    assert "no team" in apply(client, "{name: New, panels: [{series: [{metric: ready, team: secret-team}]}]}").text
    team.members.add(limited)
    for path in (url, wall_url):
        response = client.get(path)
        assert "secret-team" in response.text
        view = TOPICS["dashboard"].view(load_rights(limited), response.context["params"], dt.UTC, clock.now_ms())
        assert view.shape == response.context["page"].content_hash


def test_disk_panel_shows_the_nodes_with_the_least_space(operator):
    nodes = [SnapshotObject("", f"n{number}", {"disk_free": 12 - number}, NodeDetail()) for number in range(12)]
    append_snapshot(make_broker("big", pk=2), {Kind.NODE: nodes})
    panels = operator.get("/dashboards/cluster-health").context["page"].panels
    chart = next(panel.chart for panel in panels if panel.id == "disk_free")
    assert [one.source.name for one in chart.series] == [f"n{number}" for number in range(11, 1, -1)]


def test_unusual_charts_survive_export_and_apply(operator):
    team = Team.objects.create(name="Payments")
    query = (
        f"top=5:publish_rate:max:exchange:*:team={team.pk}&top=5:ready:max:vhost:1:team={team.pk}"
        ":include=on,a%252Cb,c%250Ad:exclude=!x"
        "&top=5:ready:min:queue:1::name=on:work_queues_only=1:order=lowest:skip=dlq&s=publish_rate:exchange:1:mine:"
        f"&s=ready:queue:1:007:{'x' * 300}&s=ready:queue:1:null:%20a%0Ab&step=99999999"
    )
    operator.post(f"/dashboards/add-panel?{query}", {"name": "Odd"})
    assert apply(operator, operator.get("/api/v1/dashboard-file?private=true").text).status_code == 200
    saved, applied = (one.get_panels()[0].chart for one in Dashboard.objects.all())
    assert saved == applied


def test_new_panel_keeps_only_a_built_in_title(operator):
    def find_dialog_url(path):
        return html.unescape(re.search(r'/dashboards/add-panel[^"]+', operator.get(path).text)[0])

    assert "title=" not in find_dialog_url(f"/charts?{SECRET}")
    Page.open(operator, find_dialog_url(build_queue_url(1, "mine", "orders"))).press("Add panel", name="New")
    figure = operator.get(Dashboard.objects.get().get_absolute_url()).context["page"].panels[0].chart.figure
    assert (figure.title, figure.says) == ("Depth", "orders · messages")
    assert "Ready by queue" in operator.get(store(a=f"{MINE}-missing").get_absolute_url()).text


def test_preview_names_the_affected_panels(operator):
    def build_file(**tops):
        panels = [{"title": title, "series": [{"metric": "ready", "top": top}]} for title, top in tops.items()]
        return str({"name": "Wall", "panels": panels})

    apply(operator, build_file(Kept=1, Edited=2, Old=3), "private=true")
    text = operator.post("/dashboards/apply", {"text": build_file(New=4, Kept=1, Edited=5)}).text
    assert re.findall(r"<li>(\w+: .*?)</li>", text) == ["Added: New", "Changed: Edited (series)", "Removed: Old"]


def test_legend_names_the_vhost_if_a_visible_namesake_matches(shop, limited, operator):
    queues = [snapshot_queue("mine", "orders", ready=70), snapshot_queue("secret-vhost", "orders", ready=1)]
    append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=clock.now_ms() + 1000)
    for client, name in ((operator, "orders · mine"), (signed_in(limited), "orders")):
        assert f"<bdi>{name}</bdi>" in client.get("/charts?top=1:ready:max:queue:*").text


def test_panel_marks_only_its_own_alerts(shop, operator):
    rule = Rule.objects.create(name="Backlog", measure="ready", kind="queue", above=1, changed_ms=0)
    build_alert(shop, rule, clock.now_ms(), None).save()
    charts = operator.get(store(a=MINE, b=SECRET, c=f"{MINE}&{SECRET}").get_absolute_url()).context["charts"]
    assert [mark.summary for mark in charts.marks] == ["Backlog"]
    assert [card.chart_config["markIndexes"] for card in charts.cards.values()] == [(0,), (), (0,)]


def test_limited_user_sees_and_edits_only_the_visible_patterns_of_a_list(limited):
    whole = "top=5:ready:max:queue:*:include=orders,secret-queue:exclude=secret-other"
    dashboard = store(limited, a=whole)
    client = signed_in(limited)
    page = client.get(f"/dashboards/{dashboard.key}").text
    assert "orders" in page
    assert "secret" not in page + str(read_live(limited, dashboard))
    viewer = Viewer(load_rights(limited), clock.now_ms())
    [seen] = viewer.list_panels(dashboard)
    assert [top.selection for top in seen.chart.tops] == [NameSelection(("orders",))]
    actor = replace(get_command_line_actor(), rights=viewer.rights)
    actions.set_panel_chart(actor, dashboard, "a", seen.chart.with_comparison("day"), compute_revision(seen))
    [saved] = Dashboard.objects.get().get_panels()
    assert saved.chart.params == parse_chart_url(parse_qs(f"{whole}&compare=day")).params
