"""The same selection in silences, teams, charts and the queue list."""

import csv
import datetime as dt
import io
from urllib.parse import parse_qs, urlsplit

import pytest

from brokers.core import clock
from brokers.findings.faults import ProblemIdentity
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import BrokerSilences
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import BrokerObject
from brokers.teams.models import Team
from brokers.teams.ownership import load_owners
from brokers.teams.teams_file import dump_teams, import_teams, preview_team_import, read_teams
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.charts.plots.chart_url import parse_chart_url
from dashboard.charts.queries.page import build_chart_page
from dashboard.shell.live.topics import TOPICS
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
DETAILS = {
    "pay": None,
    "pay,eu": None,
    "pay.test": None,
    "mail": None,
    "pay.failed": QueueDetail(dead_letters_of=("pay",), dead_letter_sources=1),
    "pay.later": QueueDetail(waits=True),
    "pay.replies": QueueDetail(exclusive=True),
}
SELECTION = {"include": ["pay*", "nothing"], "exclude": ["*.test"], "work_queues_only": True}
TYPED = {"include": "pay*, nothing", "exclude": "*.test", "work_queues_only": "1"}
SELECTED = ["pay", "pay,eu"]


def store_poll(broker, names):
    queues = [snapshot_queue("mine", name, detail=DETAILS[name], ready=5) for name in names]
    tables = {
        Kind.QUEUE: [*queues, snapshot_queue("theirs", "pay.secret", ready=9)],
        Kind.VHOST: [SnapshotObject("", name, {"ready": 5}, VhostDetail()) for name in ("mine", "theirs")],
        Kind.NODE: [SnapshotObject("", "rabbit@a", {"running": 1}, NodeDetail())],
    }
    append_snapshot(broker, tables)


@pytest.fixture
def shop():
    broker = make_broker("shop")
    store_poll(broker, DETAILS)
    return broker


@pytest.fixture
def olga(shop):
    return make_user("olga", (Role.OPERATOR, shop, "mine"))


@pytest.fixture
def root():
    return make_user("root", Role.ADMINISTRATOR)


def list_silenced(shop):
    objects = [("queue", "mine", name) for name in DETAILS]
    objects += [("queue", "theirs", "pay.secret"), ("node", "", "rabbit@a"), ("broker", "", "")]
    index = BrokerSilences(Silence.objects.all(), shop)
    return [one[2] for one in objects if index.find_silences_for_problem(ProblemIdentity(shop.pk, *one, "backlog"))]


def test_silence_stays_in_its_vhost_and_remembers_deleted_queues(shop, olga):
    form = Page.open(signed_in(olga), "/alerts/silence", broker=shop.pk, vhost="mine")
    assert "Leave blank for all vhosts" not in form.text
    ends = (dt.datetime.now(dt.UTC) + dt.timedelta(days=1)).strftime("%Y-%m-%dT%H:%M")
    page = form.press("Silence", reason="Deploy", minutes="custom", ends=ends, **TYPED)
    assert "work queues pay*, nothing except *.test in mine on shop" in page.text
    [item] = make_api_client(olga).get("/alerts/silences")["items"]
    assert item | SELECTION | {"object": ""} == item
    assert list_silenced(shop) == SELECTED
    store_poll(shop, ["mail"])
    BrokerObject.objects.filter(vhost="mine", name__startswith="pay").update(gone_ms=clock.now_ms())
    assert list_silenced(shop) == SELECTED


def test_silence_mutes_a_node_or_broker_only_by_name_or_if_it_is_blank(shop, root):
    api = make_api_client(root)
    for fields, expected in (
        ({"exclude": ["pay*"]}, ["mail"]),
        ({"work_queues_only": True, "object": "*"}, ["pay", "pay,eu", "pay.test", "mail", "pay.secret"]),
        ({"include": ["rabbit@*", "mail"], "exclude": ["rabbit@b"]}, ["mail", "rabbit@a"]),
        ({"object": "pay,eu"}, ["pay,eu"]),
        ({}, [*DETAILS, "pay.secret", "rabbit@a", ""]),
    ):
        Silence.objects.all().delete()
        body = {"reason": "Deploy", "ends": str(clock.now_ms() // 1000 + 3600), **fields}
        assert api.call("POST", "/alerts/silences", body).status_code == 201
        assert list_silenced(shop) == expected


def list_owned(shop, team):
    owners = load_owners()
    return [name for name in DETAILS if str(owners.get_team(shop, "mine", name)) == team]


def test_queue_that_a_team_leaves_out_goes_to_the_next_pattern(shop, root, olga):
    api = make_api_client(root)
    api.call("POST", "/teams", {"name": "All", "queues": [{"vhost": "mine"}]})
    saved = api.call("POST", "/teams", {"name": "Pay", "queues": [SELECTION, {"name": ["x", "mail"]}]}).json()
    assert saved["warnings"] == ['No known queue matches "nothing".', 'No known queue matches "x".']
    assert list_owned(shop, "Pay") == [*SELECTED, "mail"]
    assert list_owned(shop, "All") == ["pay.test", "pay.failed", "pay.later", "pay.replies"]
    resaved = api.call("PUT", f"/teams/{saved['id']}", {"name": "Pay", "queues": saved["queues"]}).json()
    assert resaved["queues"] == saved["queues"]
    assert "already owns “mail”" in api.call("POST", "/teams", {"name": "Mail", "queues": ["mail"]}).json()["detail"]
    assert "nothing" not in signed_in(olga).get(f"/settings/teams/{saved['id']}").text
    assert preview_team_import(read_teams(dump_teams().encode())).same == 2


def test_exclusion_wins_a_tie_and_owns_no_vhost(shop):
    text = b"[{name: A, queues: [{vhost: mine}]}, {name: B, queues: [{vhost: mine, exclude: [mail, '*.failed']}]}]"
    import_teams(read_teams(text), "root", prune=False)
    assert list_owned(shop, "A") == ["mail", "pay.failed"]
    assert load_owners().get_vhost_ownership(shop, "mine").team.name == "A"
    assert not preview_team_import(read_teams(text)).changed


def test_team_form_adds_and_removes_a_selection(shop, root, olga):
    team = Team.objects.create(name="Pay")
    form = Page.open(signed_in(root), f"/settings/teams/{team.pk}/patterns/new")
    assert "Enter a broker, vhost or queue name" in form.press("Add pattern").text
    page = form.press("Add pattern", broker="shop", vhost="mine", **TYPED)
    assert "nothing Except *.test Skips" in Page.open(signed_in(olga), f"/settings/teams/{team.pk}").text
    assert list_owned(shop, "Pay") == SELECTED
    page.press("Remove")
    assert Team.objects.get().queues == []


def test_chart_list_and_ranking(shop, olga):
    client = signed_in(olga)
    form = {"top_of": "queue:*", "top_n": "5", "top_measure": "ready", "top_by": "max"}
    matches = client.get("/charts/matches", form | TYPED).text
    assert "Matches 2 queues" in matches
    assert "secret" not in matches
    query = parse_qs(urlsplit(client.get("/charts", form | TYPED).url).query)
    assert query == {"top": ["5:ready:max:queue:*:include=pay*,nothing:exclude=*.test:work_queues_only=1"]}
    page = client.get("/charts", query | {"list": "0"})
    chart = build_chart_page(load_rights(olga), parse_chart_url(query), dt.UTC, clock.now_ms())
    assert sorted(line.name for line in chart.lines) == SELECTED
    assert 'value="pay*, nothing"' in page.text
    assert "too many names" in client.get("/charts", form | {"include": ",".join(map(str, range(999, 1999)))}).text
    ranking = "measure=ready&include=pay*&include=nothing&exclude=*.test&work_queues_only=true"
    ranked = make_api_client(olga).get(f"/brokers/{shop.pk}/top?{ranking}")["items"]
    assert sorted(item["name"] for item in ranked) == SELECTED


def test_queue_list_selects_the_same_queues_everywhere(shop, olga):
    client, api, url = signed_in(olga), make_api_client(olga), f"/brokers/{shop.pk}/queues"
    query = "include=pay*,+nothing&exclude=*.test&work_queues_only=1"
    assert [item["name"] for item in api.get(f"{url}?{query}")["items"]] == SELECTED
    assert [item["name"] for item in api.get(f"{url}?{query}&name=EU")["items"]] == ["pay,eu"]
    assert [item["name"] for item in api.get(f"{url}?include=pay[,]eu")["items"]] == ["pay,eu"]
    text = b"".join(client.get(f"{url}?{query}&format=csv")).decode("utf-8-sig")
    assert sorted(row["name"] for row in csv.DictReader(io.StringIO(text))) == SELECTED
    params = client.get(f"{url}?{query}").context["list"].live_update_params
    assert len(TOPICS["list"].view(load_rights(olga), params, dt.UTC, clock.now_ms()).order) == len(SELECTED)


def test_queue_list_shows_nothing_if_an_exclusion_would_be_cut_off(shop, root):
    url, exclude = f"/brokers/{shop.pk}/queues", "x," * 1000 + "pay"
    page = signed_in(root).get(url, {"exclude": exclude})
    assert "at most 2,000 characters" in page.text
    assert not len(page.context["list"].selection.ordered)
    assert make_api_client(root).call("GET", f"{url}?exclude={exclude}").status_code == 422


@pytest.mark.parametrize("exclude", ["pay mail", "maill"])
def test_exclusion_that_excludes_nothing_is_reported_wherever_it_is_saved(shop, root, exclude):
    client, api, warning = signed_in(root), make_api_client(root), f'"{exclude}" excludes no selected queue'
    rule = {"name": "Deep", "measure": "ready", "above": 1, "exclude": [exclude]}
    silence = {"reason": "Deploy", "ends": str(clock.now_ms() // 1000 + 3600), "exclude": [exclude]}
    dashboard = {"name": "Pay", "panels": [{"series": [{"top": 5, "metric": "ready", "exclude": [exclude]}]}]}
    for path, body in (
        ("/alerts/rules", rule),
        ("/alerts/rule-file/apply?dry_run=true", [rule]),
        ("/alerts/silences", silence),
        ("/teams", {"name": "Pay", "queues": [{"vhost": "mine", "exclude": [exclude]}]}),
        ("/automatic-scans/rules", {"broker_id": shop.pk, "exclude": [exclude]}),
        ("/dashboard-file/apply?dry_run=true", [dashboard]),
    ):
        saved = api.call("POST", path, body).json()
        assert warning in str(saved.get("warnings") or saved.get("warning")), saved
    form = Page.open(client, "/alerts/rules/new", measure="ready", exclude=exclude)
    assert form.text.count(warning) == 1
    assert form.text.index(warning) < form.text.index("For at least")
    assert warning in form.press("Save", name="Typed").text
    assert warning in Page.open(client, "/alerts/silence").press("Silence", reason="Deploy", exclude=exclude).text
