"""The scope, the sidebar and the tabs around every page."""

import html
import re

import pytest
from django.urls import get_resolver

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import NOBODY, load_rights
from dashboard.common.scope import COOKIE, LISTED_VHOSTS, Scope
from dashboard.shell import menu
from dashboard.shell.navigation import Navigation, describe_roles, get_initials
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = pytest.mark.django_db

SIDEBAR = [
    *("Overview", "Problems", "Timeline", "Alert rules", "Queues", "Exchanges", "Connections", "Dead letters"),
    *("Topology", "Access", "Dashboards", "Cluster", "Settings"),
]


def broker_with(name, *vhosts, **fields):
    broker = make_broker(name, **fields)
    objects = {
        Kind.VHOST: [SnapshotObject("", one) for one in vhosts],
        Kind.QUEUE: [snapshot_queue(one, "orders") for one in vhosts],
    }
    append_snapshot(broker, objects)
    return broker


def shell(user, url_name, in_url=None, remembered=None):
    return Navigation(load_rights(user), url_name, in_url or Scope(), remembered, now_ms())


def urls(links):
    return {link.label: link.url for link in links}


def test_sidebar_marks_the_current_section():
    shop, _ = broker_with("shop", "a"), broker_with("other", "a")
    admin = make_user("mara", Role.ADMINISTRATOR)
    sections = {
        "fleet": "Overview",
        "broker_queues": "Queues",
        "queue": "Queues",
        "broker_edit": "Settings",
        "alert_channel_new": "Settings",
        "alert_rule": "Alert rules",
        "recommendations": "Problems",
        "timeline": "Timeline",
        "broker_report": "Timeline",
        "archive": "Dead letters",
        "replay_selection": "Dead letters",
        "shovels": "Topology",
        "policy": "Topology",
        "charts": "Dashboards",
        "access_plan": "Access",
        "load_test": "Cluster",
        "components": None,
    }
    for url_name, section in sections.items():
        for in_url in (Scope(), Scope(shop.pk, "a")):
            links = shell(admin, url_name, in_url).links
            assert [link.label for link in links] == SIDEBAR
            assert [link.label for link in links if link.current] == ([section] if section else []), url_name
    assert len({section.key for section in menu.SECTIONS}) == len(SIDEBAR)


def test_pages_that_share_a_tab_have_a_switch():
    admin, viewer = make_user("mara", Role.ADMINISTRATOR), make_user("noor", Role.VIEWER)
    broker_with("shop", "a")
    nav = shell(admin, "teams")
    assert list(urls(nav.tabs)) == ["Setup", "Brokers", "Members", "Notifications", "Messages", "Audit log"]
    assert [link.label for link in (*nav.tabs, *nav.views) if link.current] == ["Members", "Teams"]
    assert list(urls(shell(viewer, "teams").tabs)) == ["Brokers", "Teams", "Audit log"]
    assert shell(viewer, "teams").views == []
    assert list(urls(shell(admin, "dead_letters").tabs)) == ["Failures", "Archive", "Replays"]


def test_palette_finds_merged_pages_by_their_names():
    broker_with("shop", "a")
    client = signed_in(make_user("mara", Role.ADMINISTRATOR))
    parts = [part.label for _, page in menu.PAGES for part in page.parts]
    for name in (*parts, "Charts", "Policies", "Search", "Teams", "Users", "Vhosts"):
        groups = client.get("/find/suggestions", {"q": name}).context["groups"]
        best = next(group for group in groups if group.title == "Pages").entries[0]
        assert best.label.endswith(f"› {name}")
        if name in parts:
            path, anchor = best.url.split("#")
            assert f'id="{anchor}"' in client.get(path).text


def test_trials_are_hidden_from_an_administrator_of_some_vhosts():
    shop = broker_with("shop", "a")
    user = make_user("mara", (Role.ADMINISTRATOR, shop, "a"))
    page = signed_in(user).get(f"/brokers/{shop.pk}/access/reviews").text
    assert "No access reviews" in page
    assert 'id="trials"' not in page
    assert "Access › Reviews › Trials" not in urls(shell(user, "fleet").all_page_links)


def test_help_follows_the_most_specific_page():
    admin = make_user("mara", Role.ADMINISTRATOR)
    manuals = {
        "policy": "guides/manage/changes.html#set-a-policy",
        "charts": "guides/monitor/charts.html",
        "access_trial": "guides/manage/access-reviews.html",
        "access_user": "guides/access.html",
        "teams": "guides/monitor/teams.html",
    }
    assert {name: shell(admin, name).help_url.removeprefix("/manual/") for name in manuals} == manuals


def test_every_menu_link_points_to_an_existing_page():
    names = get_resolver().namespace_dict["pages"][1].reverse_dict
    assert [
        name for _, page in menu.PAGES for name in (page.everywhere, page.of_broker) if name not in {"", *names}
    ] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "pattern", "settings"),
    [
        (Role.ADMINISTRATOR, "", ["Brokers", "Teams", "Audit log"]),
        (Role.VIEWER, "", ["Brokers", "Teams", "Audit log"]),
        (Role.OPERATOR, "tenant-*", ["Teams", "Audit log"]),
        (Role.ADMINISTRATOR, "tenant-*", ["Teams", "Audit log"]),
    ],
)
def test_menu_offers_only_pages_that_the_user_may_open(role, pattern, settings):
    shop = broker_with("shop", "tenant-a")
    user = make_user("mara", (role, shop, pattern))
    nav, client = shell(user, "broker", Scope(shop.pk, "tenant-a")), signed_in(user)
    assert [page.label for page in nav.list_allowed_pages(menu.SETTINGS)] == settings
    for link in nav.all_page_links:
        assert client.get(link.url).status_code not in {403, 404, 500}, link.label


def test_links_keep_the_selected_broker_and_vhost():
    shop, _ = broker_with("shop", "a/b"), broker_with("other", "c")
    admin = make_user("mara", Role.ADMINISTRATOR)
    links = urls(shell(admin, "broker_queues", Scope(shop.pk, "a/b")).links)
    assert links["Topology"] == f"/brokers/{shop.pk}/topology?vhost=a%2Fb"
    shortcuts = shell(admin, "broker_queues", Scope(shop.pk, "a/b")).page_shortcuts
    assert {link.key: link.url for link in shortcuts} == {
        "h": f"/charts?broker={shop.pk}&vhost=a%2Fb",
        "y": f"/brokers/{shop.pk}/policies?vhost=a%2Fb",
    }
    assert links["Settings"] == "/settings/setup"
    assert urls(shell(admin, "queues", Scope(None, "c")).links)["Exchanges"] == "/exchanges?vhost=c"


def test_selected_broker_and_vhost_are_remembered_between_pages():
    shop, other = broker_with("shop", "a", "b"), broker_with("other", "a")
    admin = make_user("mara", Role.ADMINISTRATOR)
    a, b = Scope(shop.pk, "a"), Scope(shop.pk, "b")
    cases = [
        ("queues", Scope(), a, Scope()),
        ("broker_queues", Scope(shop.pk), a, Scope(shop.pk)),
        ("audit", Scope(), a, a),
        ("cluster", Scope(shop.pk), a, a),
        ("cluster", Scope(other.pk), b, Scope(other.pk)),
        # Opening a queue doesn't narrow the scope, but the top bar never names a different broker or vhost.
        ("queue", a, Scope(), Scope()),
        ("queue", a, Scope(shop.pk), Scope(shop.pk)),
        ("queue", a, b, a),
        ("queue", a, Scope(other.pk, "a"), a),
        ("queue", a, None, a),
        ("audit", Scope(), Scope(other.pk + 1, "a"), Scope()),
    ]
    for url_name, in_url, remembered, expected in cases:
        assert shell(admin, url_name, in_url, remembered).scope == expected, (url_name, in_url, remembered)


def test_chart_url_determines_the_selected_broker_and_vhost():
    shop, other = broker_with("shop", "a"), broker_with("other", "b")
    client = signed_in(make_user("mara", Role.VIEWER))
    client.cookies[COOKIE] = Scope(shop.pk, "a").cookie_value
    tops = [f"5:ready:max:queue:{other.pk}:b", f"5:ready:max:queue:{shop.pk}:a"]
    assert client.get("/charts", {"top": tops[:1]}).context["nav"].scope == Scope(other.pk, "b")
    assert client.get("/charts", {"top": tops}).context["nav"].scope == Scope()


def test_empty_list_says_if_the_vhost_is_unknown():
    shop = broker_with("shop", "a")
    client = signed_in(make_user("mara", Role.VIEWER))
    assert "seen a vhost with this name" in read_html(client.get(f"/brokers/{shop.pk}/queues?vhost=typo"))


def test_switching_brokers_keeps_the_current_page():
    shop, twin, other = broker_with("a-shop", "a"), broker_with("b-twin", "a"), broker_with("c-other", "c")
    admin = make_user("mara", Role.ADMINISTRATOR)
    nav = shell(admin, "policies", Scope(shop.pk, "a"))
    assert [choice.url for choice in nav.brokers[1:]] == [
        f"/brokers/{twin.pk}/policies?vhost=a",
        f"/brokers/{other.pk}/policies",
    ]
    assert shell(admin, "queue", Scope(shop.pk, "a")).all_brokers_url == "/queues?vhost=a"
    assert shell(admin, "audit").brokers[0].url == f"/brokers/{shop.pk}"


def test_broker_chooser_appears_only_with_several_brokers():
    shop = broker_with("shop", "a")
    client = signed_in(make_user("mara", Role.VIEWER))
    assert client.get("/choose-broker/topology?vhost=a")["Location"] == f"/brokers/{shop.pk}/topology?vhost=a"
    other = broker_with("other", "c")
    main = read_html(client.get("/choose-broker/topology")).split("<main")[1]
    assert re.findall(r'href="/brokers/(\d+)/topology"', main) == [str(other.pk), str(shop.pk)]
    assert client.get("/choose-broker/broker_queues").status_code == 404


def test_hidden_brokers_and_vhosts_are_never_named():
    shop, hidden = broker_with("shop", "tenant-a", "secret-vhost"), broker_with("hidden-broker", "tenant-hidden")
    client = signed_in(make_user("noor", (Role.VIEWER, shop, "tenant-*")))
    client.cookies[COOKIE] = Scope(hidden.pk, "tenant-hidden").cookie_value
    for path in ("/", "/queues", "/settings/audit", f"/brokers/{hidden.pk}", f"/scope/vhosts?broker={hidden.pk}"):
        page = read_html(client.get(path))
        assert "tenant-a" in page, path
        assert not re.search("hidden-broker|tenant-hidden|secret-vhost", page), path


def test_long_vhost_list_is_truncated_and_searchable():
    shop = broker_with("shop", *(f"tenant-{number:03}" for number in range(LISTED_VHOSTS + 20)))
    client = signed_in(make_user("mara", Role.VIEWER))
    top = read_html(client.get(f"/brokers/{shop.pk}/exchanges")).split("<main")[0]
    assert top.count("/exchanges?vhost=") == LISTED_VHOSTS
    search = html.unescape(re.search(r'hx-get="(/scope/vhosts[^"]*)"', top)[1])
    found = read_html(client.get(f"{search}&q=T-049"))
    assert re.findall(r'href="([^"]*)"', found) == [f"/brokers/{shop.pk}/exchanges?vhost=tenant-049"]


def test_breadcrumb_names_the_default_vhost():
    shop = broker_with("shop", "/")
    page = Page.open(signed_in(make_user("mara", Role.VIEWER)), f"/brokers/{shop.pk}/queue", vhost="/", name="orders")
    assert "shop / (default vhost) / Queues" in page.text


def test_top_bar_labels_production_brokers():
    shop, _ = broker_with("shop", "a", production=True), broker_with("other", "a")
    client = signed_in(make_user("mara", Role.VIEWER))
    queue = f"/brokers/{shop.pk}/queue?vhost=a&name=orders"
    assert "Production" in re.search(r'id="scope-broker".*?</button>', read_html(client.get(queue)), re.DOTALL)[0]
    client.cookies[COOKIE] = Scope().cookie_value
    assert "Production" in re.search(r"Viewing .*?</header>", read_html(client.get(queue)), re.DOTALL)[0]


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_grow_with_brokers(django_assert_max_num_queries):
    brokers = [broker_with(f"b{number}", "a") for number in range(12)]
    rights = load_rights(make_user("mara", Role.VIEWER))

    def render():
        nav = Navigation(rights, "broker_queues", Scope(brokers[0].pk, "a"), None, now_ms())
        return nav.links, nav.brokers, nav.find_vhosts(), nav.stale_data_warning

    render()
    with django_assert_max_num_queries(4):
        render()


def test_role_summary_and_initials_are_formatted():
    shop, other = make_broker("shop"), make_broker("other")
    names = {shop.pk: "shop", other.pk: "other"}
    assert describe_roles(load_rights(make_user("a", Role.OPERATOR)), names) == "operator on all brokers"
    one = make_user("b", (Role.VIEWER, shop, "tenant-*"))
    assert describe_roles(load_rights(one), names) == "viewer on shop, vhosts tenant-*"
    assert describe_roles(load_rights(make_user("c", (Role.VIEWER, shop), (Role.OPERATOR, other))), names) == "2 roles"
    assert describe_roles(NOBODY, names) == "no roles"
    assert [get_initials(name) for name in ("oncall", "on-call", "mara.lind@shop.example", "@")] == [
        "ON",
        "OC",
        "ML",
        "@",
    ]


def test_sign_out_requires_post():
    page = read_html(signed_in(make_user("mara", Role.VIEWER)).get("/"))
    assert '<form method="post" action="/account/sign-out">' in page
    assert 'href="/account/sign-out"' not in page
