"""The queue list pages: permissions, empty and stale states, and htmx fragments."""

import re
import time
from html import unescape
from urllib.parse import urlencode

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.core.text import formats
from brokers.core.text.queue_links import build_queue_list_url
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.core.time_zone import parse_time_zone
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.topics import TOPICS
from tests.problems.support import list_problem_rows
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
HOSTILE = [
    "<script>alert('x')</script>",
    "\"quotes\" & 'more'",
    "a/b//c/..",
    "100%25 %zz",
    "😀" * 60,
    "\u202eRTL\u200f",
    "..",
    "?name=#x",
    "plus+and space ",
    "\u200f\u200f",
]


def now() -> int:
    return time.time_ns() // 1_000_000


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


def polled(
    name: str = "shop", *, queues: list[SnapshotObject] | None = None, vhosts: list[SnapshotObject] | None = None
) -> Broker:
    """Return a broker with queues in two vhosts, polled twice so that it has rates."""
    broker = make_broker(name, management_url="http://10.4.0.12:15672")
    for moment, counted in ((now() - 10_000, 0.0), (now(), 100.0)):
        append_snapshot(
            broker,
            {
                Kind.VHOST: vhosts
                if vhosts is not None
                else [SnapshotObject("", one, {}, VhostDetail()) for one in ("a", "b")],
                Kind.QUEUE: queues
                if queues is not None
                else [
                    snapshot_queue("a", "orders", ready=32_949, unacked=3, consumers=0, published=counted),
                    snapshot_queue("a", "mail", ready=0, unacked=0, consumers=2, published=0),
                    snapshot_queue("b", "secret", ready=70, unacked=0, consumers=0, published=counted),
                    snapshot_queue(
                        "b", "letters", detail=QueueDetail(dead_letters_of=("secret",)), ready=9, consumers=0
                    ),
                ],
            },
            whole={"queues": 4},
            at_ms=moment,
        )
    return broker


def extract_queue_names(page: str) -> list[str]:
    """Return the names in the table, in order."""
    return [unescape(name) for name in re.findall(r'<span class="cellname"><a [^>]*><bdi>(.*?)</bdi>', page, re.DOTALL)]


def text(client: Client, address: str, **headers: str) -> str:
    answer = client.get(address, headers=headers)
    assert answer.status_code == 200, answer.content
    return read_html(answer)


def plain(page: str) -> str:
    return " ".join(unescape(re.sub(r"<[^>]+>", "", page)).split())


def test_list_is_filtered_and_sorted_by_url_parameters() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, build_queue_list_url(broker.pk, sort="-ready"))
    assert extract_queue_names(page) == ["orders", "secret", "letters", "mail"]
    assert "4 queues on shop, 33,028 ready. 2 queues have a backlog and no consumers." in plain(page)
    assert extract_queue_names(text(client, build_queue_list_url(broker.pk, name="r", vhost="a"))) == ["orders"]
    assert "1 of 2 queues on shop, 32,949 ready." in plain(
        text(client, build_queue_list_url(broker.pk, name="r", vhost="a"))
    )


def test_list_can_span_all_brokers() -> None:
    polled("one")
    polled("two")
    page = text(signed_in(make_user("v", Role.VIEWER)), "/queues?sort=-broker&name=mail")
    assert extract_queue_names(page) == ["mail", "mail"]
    assert [one in page for one in ("<bdi>one</bdi>", "<bdi>two</bdi>")] == [True, True]
    main = page.partition("<main")[2]
    assert main.index("<bdi>two</bdi>") < main.index("<bdi>one</bdi>")


def test_vhost_viewer_sees_no_other_vhosts() -> None:
    broker = polled()
    veiled = polled("veiled")
    client = signed_in(make_user("v", (Role.VIEWER, broker, "a")))
    for address in (
        "/queues",
        build_queue_list_url(broker.pk),
        build_queue_list_url(broker.pk, dlq="1"),
        build_queue_list_url(broker.pk, name="s"),
    ):
        page = text(client, address)
        assert "secret" not in page
        assert "<bdi>letters</bdi>" not in page
        assert '<option value="b">' not in page
        assert "veiled" not in page
    page = text(client, build_queue_list_url(broker.pk))
    assert "2 queues on shop, 32,949 ready. 1 queue has a backlog and no consumers." in plain(page)
    assert client.get(build_queue_list_url(veiled.pk)).status_code == 404
    assert client.get(build_queue_list_url(999)).status_code == 404


def test_vhost_viewer_sees_no_node_names() -> None:
    led = [
        snapshot_queue("a", name, detail=QueueDetail(node=f"rabbit@{name}.internal"), ready=1, consumers=1)
        for name in ("y", "x")
    ]
    broker = polled(queues=led)
    address = f"{build_queue_list_url(broker.pk)}?cols=node&sort=-node"
    whole = text(signed_in(make_user("w", Role.VIEWER)), address)
    assert "rabbit@x.internal" in whole
    assert extract_queue_names(whole) == ["y", "x"]
    limited = text(signed_in(make_user("v", (Role.VIEWER, broker, "a"))), address)
    assert ".internal" not in limited
    # The sort order must not reveal the nodes either.
    assert extract_queue_names(limited) == ["x", "y"]


def test_live_subscription_includes_only_visible_queues() -> None:
    broker = polled()
    veiled = polled("veiled")
    rights = load_rights(make_user("v", (Role.VIEWER, broker, "a")))
    zone = parse_time_zone("Europe/Berlin")
    view = TOPICS["queues"].view(rights, {"sort": "-ready", "broker": broker.pk}, zone, now())
    assert len(view.order or []) == 2
    assert "secret" not in str(view)
    assert view.cells["page.matching"].text == "2 queues on shop, 32,949 ready."
    for unseen in (veiled.pk, 999):
        with pytest.raises(SubscriptionRefused):
            TOPICS["queues"].view(rights, {"broker": unseen}, zone, now())


def test_invalid_regex_shows_error_and_unfiltered_list() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, build_queue_list_url(broker.pk, name="(<b>", regex="1"))
    assert "missing closing parenthesis" in page
    assert len(extract_queue_names(page)) == 4
    assert "<b>" not in page.split('name="name"')[1].split(">")[0]


def test_htmx_request_returns_only_page_fragments() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    answer = client.get(
        build_queue_list_url(broker.pk, name="mail", regex="", vhost="", sort="-state", page_size="50"),
        headers={"HX-Request": "true", "HX-Target": "queues-table"},
    )
    page = read_html(answer)
    assert "<html" not in page
    assert page.lstrip().startswith('<div class="fill" id="queues-table"')
    beside = set(re.findall(r'id="([a-z-]+)"[^>]* hx-swap-oob="true"', page))
    parts = {"queues-said", "queues-error", "queues-unread", "queues-chips", "queues-foot"}
    assert beside == parts
    whole = text(client, build_queue_list_url(broker.pk))
    assert all(f'id="{one}"' in whole for one in beside)
    assert "hx-swap-oob" not in whole
    assert "Keeping up, catching up or lagging" in whole
    # The pushed URL omits default parameters.
    assert answer["HX-Push-Url"] == build_queue_list_url(broker.pk, name="mail")
    assert "HX-Target" in answer["Vary"]


def test_restoring_htmx_history_returns_the_full_page() -> None:
    broker = polled()
    page = text(
        signed_in(make_user("v", Role.VIEWER)),
        build_queue_list_url(broker.pk),
        **{"HX-Request": "true", "HX-Target": "queues-table", "HX-History-Restore-Request": "true"},
    )
    assert "<html" in page


def test_list_shows_the_selected_columns() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, f"{build_queue_list_url(broker.pk)}?cols=ready&cols=redeliver")
    heads = re.findall(r"<th .*?</th>", page, re.DOTALL)
    assert [plain(head) for head in heads] == ["Queue", "Ready", "Redeliver /s"]
    # Selected columns are hidden only on phones. Some default columns are hidden on wider screens too.
    assert 'class="num m0"' in heads[2]
    assert 'class="num p3"' in text(client, build_queue_list_url(broker.pk))


def test_default_columns_are_omitted_from_the_url() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    usual = re.findall(r'name="cols" value="([a-z_]+)" checked', text(client, build_queue_list_url(broker.pk)))
    assert "ready" in usual
    query = urlencode({"cols": usual, "name": "mail"}, doseq=True)
    answer = client.get(f"{build_queue_list_url(broker.pk)}?{query}", headers={"HX-Target": "queues-table"})
    assert answer["HX-Push-Url"] == build_queue_list_url(broker.pk, name="mail")


def test_list_shows_rates_and_explains_unknown_ones() -> None:
    broker = polled()
    page = text(signed_in(make_user("v", Role.VIEWER)), build_queue_list_url(broker.pk, name="orders"))
    assert re.search(r'data-live="q.\d+.\d+.publish">10', page)
    assert 'class="unknown"' in page
    assert "Waiting for data from shop" in page


def test_list_is_paginated() -> None:
    broker = polled(queues=[snapshot_queue("a", f"q{number:03}", ready=number) for number in range(120)])
    client = signed_in(make_user("v", Role.VIEWER))
    found: list[str] = []
    address = build_queue_list_url(broker.pk, sort="name")
    for _ in range(3):
        page = text(client, address)
        found += extract_queue_names(page)
        following = re.search(r'rel="next" href="([^"]+)"', page)
        address = unescape(following[1]) if following else ""
    assert found == [f"q{number:03}" for number in range(120)]
    assert address == ""
    beyond = text(client, build_queue_list_url(broker.pk, sort="name", page="99"))
    assert extract_queue_names(beyond) == [f"q{number:03}" for number in range(100, 120)]
    assert "101–120 of 120" in plain(beyond)


def test_last_values_of_unreachable_broker_are_marked_stale() -> None:
    broker = polled()
    # A poll is under way, however slow the machine is.
    PollState.objects.filter(broker=broker).update(claimed_until_ms=now() + 600_000)
    PollState.objects.filter(broker=broker).update(
        failures=3, failing_since_ms=now(), error_detail="Connection refused on 10.4.0.12:15672.", error_remedy="Go."
    )
    whole = text(signed_in(make_user("v", Role.VIEWER)), build_queue_list_url(broker.pk))
    assert whole.count('class="is-stale"') == 4
    assert "data-late" in whole
    assert "Connection refused" in whole
    assert "32,949" in whole
    assert not re.search(r'data-live="q.\d+.\d+.publish">\d', whole)
    limited = text(signed_in(make_user("w", (Role.VIEWER, broker, "a"))), "/queues")
    assert limited.count('class="is-stale"') == 2
    assert re.search(r"Data is [\dminsh ]+ old.*shop is not responding\.", plain(limited))
    assert "10.4.0.12" not in limited


def test_page_explains_why_the_list_is_empty() -> None:
    admin = signed_in(make_user("a", Role.ADMINISTRATOR))
    assert "No brokers yet" in text(admin, "/queues")
    assert "have access to any brokers" in text(signed_in(make_user("n")), "/queues")
    new = make_broker("new")
    assert "Waiting for data" in text(admin, build_queue_list_url(new.pk))
    assert "No queues" in text(admin, build_queue_list_url(polled("empty", queues=[]).pk))
    assert "The broker has no vhost" in text(admin, build_queue_list_url(polled("bare", queues=[], vhosts=[]).pk))
    broker = polled("full")
    assert "None of your roles matches an existing vhost." in text(
        signed_in(make_user("l", (Role.VIEWER, broker, "z"))), "/queues"
    )


def test_page_explains_how_to_grant_access_to_a_vhost() -> None:
    vhosts = [
        SnapshotObject("", "shut", {}, VhostDetail(readable=False)),
        SnapshotObject("", "a", {}, VhostDetail(readable=True)),
    ]
    broker = polled(queues=[], vhosts=vhosts)
    page = text(signed_in(make_user("v", Role.VIEWER)), build_queue_list_url(broker.pk))
    assert "A vhost on shop is not accessible" in plain(page)
    assert 'data-copy="rabbitmqctl set_permissions -p shut watch' in page
    limited = text(signed_in(make_user("w", (Role.VIEWER, broker, "shut"))), build_queue_list_url(broker.pk))
    assert "is not accessible" in plain(limited)
    assert "rabbitmqctl" not in limited
    other = text(signed_in(make_user("x", (Role.VIEWER, broker, "a"))), build_queue_list_url(broker.pk))
    assert "shut" not in other


@pytest.mark.parametrize(("figures", "missing"), [({"queues": 1}, False), ({}, True)])
def test_page_explains_what_is_missing_for_an_inaccessible_vhost(figures: dict[str, float], missing: bool) -> None:
    vhosts = [SnapshotObject("", "shut", figures, VhostDetail(readable=False))]
    queues = [] if missing else [snapshot_queue("shut", "hidden", detail=QueueDetail(), ready=5)]
    broker = polled(queues=queues, vhosts=vhosts)
    page = text(signed_in(make_user("v", Role.VIEWER)), build_queue_list_url(broker.pk))
    assert extract_queue_names(page) == ([] if missing else ["hidden"])
    assert ("Its queues are not listed." in plain(page)) == missing
    assert ("Queue metrics are available" in plain(page)) != missing


def test_empty_result_offers_links_to_remove_filters() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, build_queue_list_url(broker.pk, name="mail", state="stopped", backlog="1"))
    links = {plain(word): unescape(url) for url, word in re.findall(r'<a class="btn" href="([^"]+)">(.*?)</a>', page)}
    assert {"Any name", "Any state", "With or without a backlog", "Clear all filters"} <= set(links)
    assert extract_queue_names(text(client, links["Any name"])) == ["orders", "secret"]


def test_filters_keep_the_vhost_selected_in_the_top_bar() -> None:
    broker = polled(queues=[snapshot_queue("a", "mine", ready=1), snapshot_queue("b", "other", ready=1)])
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, build_queue_list_url(broker.pk, vhost="a", name="other", backlog="1"))
    assert '<input type="hidden" name="vhost" value="a" form="queues-filter">' in page
    assert "1 queue is hidden by your filters." in plain(page)
    [cleared] = re.findall(r'href="([^"]+)">Clear all filters', page)
    assert extract_queue_names(text(client, unescape(cleared))) == ["mine"]


def test_queue_and_problem_lists_show_the_same_queues_without_consumers() -> None:
    queues = [
        snapshot_queue("a", "one", ready=5, consumers=0),
        snapshot_queue("a", "two", ready=5, consumers=0),
        snapshot_queue("a", "letters", detail=QueueDetail(named_like_dlq=True), ready=5, consumers=0),
        snapshot_queue("a", "log", detail=QueueDetail(type="stream"), ready=5, consumers=0),
        snapshot_queue("a", "served", ready=5, consumers=1),
    ]
    broker = polled(queues=queues)
    user = make_user("v", Role.VIEWER)
    assert [row.object for row in list_problem_rows() if row.problem.fault.vhost == "a"] == ["one", "two"]
    assert extract_queue_names(text(signed_in(user), build_queue_list_url(broker.pk, vhost="a", state="stopped"))) == [
        "one",
        "two",
    ]


@pytest.mark.parametrize("name", HOSTILE)
def test_list_escapes_special_characters_in_names(name: str) -> None:
    queues = [
        snapshot_queue(name, name, ready=1, consumers=0, detail=QueueDetail(policy=name, dead_letters_of=(name,)))
    ]
    broker = polled(name[:60], queues=queues, vhosts=[SnapshotObject("", name, {}, VhostDetail())])
    client = signed_in(make_user("v", Role.VIEWER))
    for address in (build_queue_list_url(broker.pk), "/queues"):
        asked = {"name": name, "vhost": name, "cols": ["vhost", "broker", "policy", "state", "ready"]}
        page = text(client, f"{address}?{urlencode(asked, doseq=True)}")
        assert "<script>alert" not in page
        assert f"?{urlencode({'vhost': name, 'name': name})}" in unescape(page)
        assert page.count("<tr data-row=") == 1
        # Invisible names and direction overrides are spelled out, so that the link is readable and clickable.
        assert extract_queue_names(page) == [formats.format_display_name(name)]


@pytest.mark.usefixtures("without_problem_badge")
def test_queue_list_has_a_fixed_query_count() -> None:
    for number in range(3):
        polled(f"broker-{number}")
    client = signed_in(make_user("v", Role.VIEWER))
    asked = {}
    one = build_queue_list_url(Broker.objects.earliest("id").pk)
    for address in ("/queues", one):
        text(client, address)
        with CaptureQueriesContext(connection) as found:
            text(client, address)
        asked[address] = [
            query["sql"] for query in found if "session" not in query["sql"] and '"accounts_' not in query["sql"]
        ]
    # Brokers and firing alerts, one cache check for each broker, and the shell's brokers.
    assert len(asked["/queues"]) == 2 + 3 + 1
    assert len(asked[one]) == 2 + 1 + 1 + 1
