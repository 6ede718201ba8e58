"""The pages of queues: what a person may see and no more, every state of the list, and fragments for htmx."""

from __future__ import annotations

import re
import time
from html import unescape
from urllib.parse import urlencode

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.collect.models import PollState
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import rights_of
from dashboard.live.refused import Refused
from dashboard.live.topics import TOPICS
from dashboard.queries.attention.broker import problem_notices
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.queues.addresses import queues_url
from dashboard.zone import zone_named
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue

pytestmark = pytest.mark.django_db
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


def polled(name: str = "shop", *, queues: list[Seen] | None = None, vhosts: list[Seen] | None = None) -> Broker:
    """A broker with queues of two vhosts, polled twice so that it has rates."""
    broker = make_broker(name, management_url="http://10.4.0.12:15672")
    for moment, counted in ((now() - 10_000, 0.0), (now(), 100.0)):
        append_snapshot(
            broker,
            {
                Kind.VHOST: vhosts if vhosts is not None else [Seen("", one, {}, VhostDetail()) for one in ("a", "b")],
                Kind.QUEUE: queues
                if queues is not None
                else [
                    seen_queue("a", "orders", ready=32_949, unacked=3, consumers=0, published=counted),
                    seen_queue("a", "mail", ready=0, unacked=0, consumers=2, published=0),
                    seen_queue("b", "secret", ready=70, unacked=0, consumers=0, published=counted),
                    seen_queue("b", "letters", detail=QueueDetail(dead_letters_of=("secret",)), ready=9, consumers=0),
                ],
            },
            whole={"queues": 4},
            at_ms=moment,
        )
    return broker


def shown(page: str) -> list[str]:
    """Return the names in the table, in order."""
    return [unescape(name) for name in re.findall(r'<span class="cellname"><a [^>]*><bdi>(.*?)</bdi>', page, re.DOTALL)]


def text(client: Client, address: str, **headers: str) -> str:
    answer = client.get(address, headers=headers)
    assert answer.status_code == 200, answer.content
    return answer.content.decode()


def plain(page: str) -> str:
    return " ".join(unescape(re.sub(r"<[^>]+>", "", page)).split())


def test_it_lists_what_an_address_asks_for() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, queues_url(broker.pk, sort="-ready"))
    assert shown(page) == ["orders", "secret", "letters", "mail"]
    assert "4 queues on shop, 33,028 ready. 2 queues have a backlog and no consumers." in plain(page)
    assert shown(text(client, queues_url(broker.pk, name="r", vhost="a"))) == ["orders"]
    assert "1 of 2 queues on shop, 32,949 ready." in plain(text(client, queues_url(broker.pk, name="r", vhost="a")))


def test_it_lists_over_all_brokers() -> None:
    polled("one")
    polled("two")
    page = text(signed_in(make_user("v", Role.VIEWER)), "/queues?sort=-broker&name=mail")
    assert shown(page) == ["mail", "mail"]
    assert [one in page for one in ("<bdi>one</bdi>", "<bdi>two</bdi>")] == [True, True]
    main = page.partition("<main")[2]
    assert main.index("<bdi>two</bdi>") < main.index("<bdi>one</bdi>")


def test_it_shows_a_person_limited_to_a_vhost_nothing_of_another() -> None:
    broker = polled()
    veiled = polled("veiled")
    client = signed_in(make_user("v", (Role.VIEWER, broker, "a")))
    for address in ("/queues", queues_url(broker.pk), queues_url(broker.pk, dlq="1"), queues_url(broker.pk, name="s")):
        page = text(client, address)
        assert "secret" not in page
        assert "<bdi>letters</bdi>" not in page
        assert '<option value="b">' not in page
        assert "veiled" not in page
    page = text(client, queues_url(broker.pk))
    assert "2 queues on shop, 32,949 ready. 1 queue has a backlog and no consumers." in plain(page)
    assert client.get(queues_url(veiled.pk)).status_code == 404
    assert client.get(queues_url(999)).status_code == 404
    assert client.get(f"{queues_url(veiled.pk)}?part=rows").status_code == 404


def test_it_names_nodes_to_nobody_who_does_not_see_the_whole_broker() -> None:
    led = [
        seen_queue("a", name, detail=QueueDetail(node=f"rabbit@{name}.internal"), ready=1, consumers=1)
        for name in ("y", "x")
    ]
    broker = polled(queues=led)
    address = f"{queues_url(broker.pk)}?cols=node&sort=-node"
    whole = text(signed_in(make_user("w", Role.VIEWER)), address)
    assert "rabbit@x.internal" in whole
    assert shown(whole) == ["y", "x"]
    limited = text(signed_in(make_user("v", (Role.VIEWER, broker, "a"))), address)
    assert ".internal" not in limited
    # Nor does the order tell where they are.
    assert shown(limited) == ["x", "y"]


def test_it_gives_a_subscription_what_the_person_sees() -> None:
    broker = polled()
    veiled = polled("veiled")
    rights = rights_of(make_user("v", (Role.VIEWER, broker, "a")))
    zone = zone_named("Europe/Berlin")
    view = TOPICS["queues"].view(rights, {"sort": "-ready", "broker": broker.pk}, zone, now())
    assert len(view.order or []) == 2
    assert "secret" not in str(view)
    assert view.cells["page.matching"].text == "2 queues on shop, 32,949 ready."
    for unseen in (veiled.pk, 999):
        with pytest.raises(Refused):
            TOPICS["queues"].view(rights, {"broker": unseen}, zone, now())


def test_it_says_what_is_wrong_with_an_expression_and_keeps_the_list() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, queues_url(broker.pk, name="(<b>", regex="1"))
    assert "missing closing parenthesis" in page
    assert len(shown(page)) == 4
    assert "<b>" not in page.split('name="name"')[1].split(">")[0]


def test_it_answers_htmx_with_the_table_and_what_depends_on_it() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    answer = client.get(
        queues_url(broker.pk, name="mail", regex="", vhost="", sort="-state", page_size="50"),
        headers={"HX-Request": "true", "HX-Target": "queues-table"},
    )
    page = answer.content.decode()
    assert "<html" not in page
    assert page.lstrip().startswith('<div class="fill" id="queues-table"')
    beside = set(re.findall(r'id="([a-z-]+)"[^>]* hx-swap-oob="true"', page))
    parts = {"queues-said", "queues-error", "queues-unread", "queues-chips", "queues-foot"}
    assert beside == parts
    whole = text(client, queues_url(broker.pk))
    assert all(f'id="{one}"' in whole for one in beside)
    assert "hx-swap-oob" not in whole
    assert "Keeping up, catching up or lagging" in whole
    # What goes into the address bar is the shortest that says the same.
    assert answer["HX-Push-Url"] == queues_url(broker.pk, name="mail")
    assert "HX-Target" in answer["Vary"]


def test_it_gives_a_whole_page_when_history_is_restored() -> None:
    broker = polled()
    page = text(
        signed_in(make_user("v", Role.VIEWER)),
        queues_url(broker.pk),
        **{"HX-Request": "true", "HX-Target": "queues-table", "HX-History-Restore-Request": "true"},
    )
    assert "<html" in page


def test_it_gives_the_rows_alone() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, queues_url(broker.pk, name="orders", cols="ready"))
    url = unescape(re.search(r'data-rows-url="([^"]+)"', page)[1])  # type: ignore[index]
    rows = text(client, url)
    assert rows.lstrip().startswith("<tr data-row=")
    assert shown(rows) == ["orders"]


def test_it_shows_the_columns_that_are_chosen() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, f"{queues_url(broker.pk)}?cols=ready&cols=redeliver")
    heads = re.findall(r"<th .*?</th>", page, re.DOTALL)
    assert [plain(head) for head in heads] == ["Queue", "Ready", "Redeliver /s"]
    # What somebody chose leaves on a phone only; of the usual columns some leave before.
    assert 'class="num m0"' in heads[2]
    assert 'class="num p3"' in text(client, queues_url(broker.pk))


def test_it_takes_a_form_with_the_usual_columns_for_the_usual_list() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    usual = re.findall(r'name="cols" value="([a-z_]+)" checked', text(client, queues_url(broker.pk)))
    assert "ready" in usual
    query = urlencode({"cols": usual, "name": "mail"}, doseq=True)
    answer = client.get(f"{queues_url(broker.pk)}?{query}", headers={"HX-Target": "queues-table"})
    assert answer["HX-Push-Url"] == queues_url(broker.pk, name="mail")


def test_it_gives_rates_and_says_why_one_is_unknown() -> None:
    broker = polled()
    page = text(signed_in(make_user("v", Role.VIEWER)), queues_url(broker.pk, name="orders"))
    assert re.search(r'data-live="q.\d+.\d+.publish">10', page)
    assert 'class="unknown"' in page
    assert "Waiting for data from shop" in page


def test_it_turns_pages() -> None:
    broker = polled(queues=[seen_queue("a", f"q{number:03}", ready=number) for number in range(120)])
    client = signed_in(make_user("v", Role.VIEWER))
    found: list[str] = []
    address = queues_url(broker.pk, sort="name")
    for _ in range(3):
        page = text(client, address)
        found += shown(page)
        following = re.search(r'rel="next" href="([^"]+)"', page)
        address = unescape(following[1]) if following else ""
    assert found == [f"q{number:03}" for number in range(120)]
    assert address == ""
    beyond = text(client, queues_url(broker.pk, sort="name", page="99"))
    assert shown(beyond) == [f"q{number:03}" for number in range(100, 120)]
    assert "101–120 of 120" in plain(beyond)


def test_it_shows_the_last_figures_of_a_silent_broker_as_such() -> None:
    broker = polled()
    # A poll is under way, however slow the machine is.
    PollState.objects.filter(broker=broker).update(claimed_until_ms=now() + 600_000)
    PollState.objects.filter(broker=broker).update(
        failures=3, failing_since_ms=now(), error_sentence="Connection refused on 10.4.0.12:15672.", error_remedy="Go."
    )
    whole = text(signed_in(make_user("v", Role.VIEWER)), queues_url(broker.pk))
    assert whole.count('class="is-stale"') == 4
    assert "data-late" in whole
    assert "Connection refused" in whole
    assert "32,949" in whole
    assert not re.search(r'data-live="q.\d+.\d+.publish">\d', whole)
    limited = text(signed_in(make_user("w", (Role.VIEWER, broker, "a"))), "/queues")
    assert limited.count('class="is-stale"') == 2
    assert re.search(r"Data is [\dminsh ]+ old.*shop is not responding\.", plain(limited))
    assert "10.4.0.12" not in limited


def test_it_says_why_there_is_nothing() -> None:
    admin = signed_in(make_user("a", Role.ADMINISTRATOR))
    assert "No brokers yet" in text(admin, "/queues")
    assert "have access to any brokers" in text(signed_in(make_user("n")), "/queues")
    new = make_broker("new")
    assert "Waiting for data" in text(admin, queues_url(new.pk))
    assert "No queues" in text(admin, queues_url(polled("empty", queues=[]).pk))
    assert "The broker has no vhost" in text(admin, queues_url(polled("bare", queues=[], vhosts=[]).pk))
    broker = polled("full")
    assert "None of your roles matches an existing vhost." in text(
        signed_in(make_user("l", (Role.VIEWER, broker, "z"))), "/queues"
    )


def test_it_says_which_vhosts_are_closed_to_it_and_how_to_open_them() -> None:
    vhosts = [Seen("", "shut", {}, VhostDetail(readable=False)), Seen("", "a", {}, VhostDetail(readable=True))]
    broker = polled(queues=[], vhosts=vhosts)
    page = text(signed_in(make_user("v", Role.VIEWER)), queues_url(broker.pk))
    assert "A vhost on shop is not accessible" in plain(page)
    assert 'data-copy="rabbitmqctl set_permissions -p shut watch' in page
    limited = text(signed_in(make_user("w", (Role.VIEWER, broker, "shut"))), queues_url(broker.pk))
    assert "is not accessible" in plain(limited)
    assert "rabbitmqctl" not in limited
    other = text(signed_in(make_user("x", (Role.VIEWER, broker, "a"))), queues_url(broker.pk))
    assert "shut" not in other


@pytest.mark.parametrize(("figures", "missing"), [({"queues": 1}, False), ({}, True)])
def test_it_calls_queues_of_a_closed_vhost_missing_only_where_they_are(
    figures: dict[str, float], missing: bool
) -> None:
    vhosts = [Seen("", "shut", figures, VhostDetail(readable=False))]
    queues = [] if missing else [seen_queue("shut", "hidden", detail=QueueDetail(), ready=5)]
    broker = polled(queues=queues, vhosts=vhosts)
    page = text(signed_in(make_user("v", Role.VIEWER)), queues_url(broker.pk))
    assert shown(page) == ([] if missing else ["hidden"])
    assert ("Its queues are not listed." in plain(page)) == missing
    assert ("Queue metrics are available" in plain(page)) != missing


def test_it_says_what_to_loosen_where_nothing_matches() -> None:
    broker = polled()
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, queues_url(broker.pk, name="mail", state="stopped", backlog="1"))
    links = {plain(word): unescape(url) for url, word in re.findall(r'<a class="btn" href="([^"]+)">(.*?)</a>', page)}
    assert {"Any name", "Any state", "With or without a backlog", "Clear all filters"} <= set(links)
    assert shown(text(client, links["Any name"])) == ["orders", "secret"]


def test_filters_keep_the_vhost_of_the_top_bar() -> None:
    broker = polled(queues=[seen_queue("a", "mine", ready=1), seen_queue("b", "other", ready=1)])
    client = signed_in(make_user("v", Role.VIEWER))
    page = text(client, queues_url(broker.pk, vhost="a", name="other", backlog="1"))
    assert '<input type="hidden" name="vhost" value="a" form="queues-filter">' in page
    assert "1 queue is hidden by your filters." in plain(page)
    [cleared] = re.findall(r'href="([^"]+)">Clear all filters', page)
    assert shown(text(client, unescape(cleared))) == ["mine"]


def test_it_leads_from_what_needs_somebody_to_just_these_queues() -> None:
    queues = [
        seen_queue("a", "one", ready=5, consumers=0),
        seen_queue("a", "two", ready=5, consumers=0),
        seen_queue("a", "letters", detail=QueueDetail(named_like_dlq=True), ready=5, consumers=0),
        seen_queue("a", "log", detail=QueueDetail(type="stream"), ready=5, consumers=0),
        seen_queue("a", "served", ready=5, consumers=1),
    ]
    broker = polled(queues=queues)
    user = make_user("v", Role.VIEWER)
    [facts] = facts_of(rights_of(user), now())
    [need] = [need for need in problem_notices(facts) if need.vhost == "a"]
    assert need.subject == "2 queues"
    assert shown(text(signed_in(user), need.url)) == ["one", "two"]
    assert broker.pk == need.broker_id


@pytest.mark.parametrize("name", HOSTILE)
def test_it_is_right_whatever_things_are_called(name: str) -> None:
    queues = [seen_queue(name, name, ready=1, consumers=0, detail=QueueDetail(policy=name, dead_letters_of=(name,)))]
    broker = polled(name[:60], queues=queues, vhosts=[Seen("", name, {}, VhostDetail())])
    client = signed_in(make_user("v", Role.VIEWER))
    for address in (queues_url(broker.pk), "/queues"):
        asked = {"name": name, "vhost": name, "cols": ["vhost", "broker", "policy", "state", "ready"]}
        page = text(client, f"{address}?{urlencode(asked, doseq=True)}")
        assert "<script>alert" not in page
        assert f"?{urlencode({'vhost': name, 'name': name})}" in unescape(page)
        assert page.count("<tr data-row=") == 1
        # A name of nothing that can be seen is spelled out, so that it can be clicked; so is what would turn the text.
        assert shown(page) == [formats.visible(name)]


@pytest.mark.usefixtures("without_problem_badge")
def test_it_asks_the_database_a_pinned_number_of_times() -> None:
    for number in range(3):
        polled(f"broker-{number}")
    client = signed_in(make_user("v", Role.VIEWER))
    asked = {}
    one = queues_url(Broker.objects.earliest("id").pk)
    for address in ("/queues", "/queues?part=rows", one):
        text(client, address)
        with CaptureQueriesContext(connection) as found:
            text(client, address)
        asked[address] = [
            query["sql"] for query in found if "session" not in query["sql"] and "accounts_" not in query["sql"]
        ]
    # Brokers, events, firing alerts, and one per broker; plus the shell's queries, and one for a broker's polling.
    assert len(asked["/queues?part=rows"]) == 3 + 3
    assert len(asked["/queues"]) == 3 + 3 + 2
    assert len(asked[one]) == 3 + 1 + 2 + 1
