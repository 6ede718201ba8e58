"""One search across scans and the archive: what it matches, what it reports, and what it hides."""

import pytest

from brokers.messages.content.models import MaskingRule
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import DeleteSpec, MessageSelection
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.messages.dead_letters.conftest import build_dead_letter_queue
from tests.messages.pages.test_queue_page import build_queue_url, client_of
from tests.support.builders import append_snapshot, make_user
from tests.support.messages.dead_letters import replay
from tests.support.messages.scans import publish_failures, run_replay_job, run_scan_jobs, scan_queue, update_indexes
from tests.support.warren.pages import Page

pytestmark = pytest.mark.gate


def search(client, query):
    response = client.get("/api/v1/messages/search", {"q": query})
    assert response.status_code == 200, response.content
    return response.json()


def tell_story(client, query):
    [found] = search(client, query)["items"]
    return found["state"], [f"{event['kind']} {event['by']}".strip() for event in found["story"]]


def test_search_takes_text_ids_and_fields(here, vhost, shop):
    shop.take("dead")
    bodies = [
        {"order": 306, "total": 12, "city": "Zürich Nord", "items": [{"sku": "A-1"}, {"sku": "B-2"}]},
        {"order": 7, "total": 306, "customer": {"id": "ORD-991234"}, "at": "12:30", "url": "https://x.example/a?b"},
        {"order": 3061, "total": 1.5, "note": "x" * 80},
    ]
    publish_failures(shop, zip(("Timeout: timed  out", "KeyError: 'sku'", "Declined"), bodies, strict=True))
    scan = scan_queue(here, vhost)
    expected = {
        "306": [0, 1, 2],
        "order 306": [0, 2],
        "city timeout": [0],
        "total 306": [1],
        "order:306": [0],
        "order: 7": [1],
        "body.total:306": [1],
        "order:306*": [0, 2],
        "order 306 · total 12 · city Zürich Nord": [0],
        "ZÜRICH": [0],
        'city:"zürich nord"': [0],
        "city:zürich": [],
        "city:“Zürich Nord”": [0],
        "sku:a-1": [0],
        "items[].sku B-2": [0],
        "customer.id:ord-991234": [1],
        "id 991234": [1],
        "9912": [1],
        "#991234": [1],
        "order=7": [1],
        '"order":7': [1],
        '"order": 7': [1],
        "at 12:30": [1],
        "https://x.example/a?b": [1],
        f"note {'x' * 60}": [2],
        'error:"timed out"': [0],
        "exception:keyerror order:7": [1],
        "declined order:7": [],
        "total:1.5": [2],
        "city:*": [0],
        "nothing:306": [],
        "routing_key:order.eu": [0, 1, 2],
        "order:[": [],
    }
    assert {query: select_messages(scan, Selection(query=query)).rows.tolist() for query in expected} == expected
    assert select_messages(scan, Selection(text="order:306")).count == 0


@pytest.mark.slow
def test_story_follows_a_message_to_the_end(here, vhost, shop, admin):
    scan_queue(here, vhost)
    assert tell_story(admin, "message_id:m-4") == ("queued", ["failed"])

    def open_match(place):
        return Page.open(admin, "/dead-letters/search", q="order:4").follow(f"{place} 1")

    open_match("dead").follow("Replay 1…").press("Replay 1 message")
    run_replay_job()
    assert tell_story(admin, "order:4") == ("replayed", ["failed", "replayed maya"])
    [(_, properties, body)] = shop.take("work")
    properties.headers["x-exception-message"] = "DiskFull: no space"
    shop.channel.basic_publish("", "dead", body, properties)
    scan_queue(here, vhost)
    story = ["failed", "replayed maya", "failed_again"]
    assert tell_story(admin, '"no answer for order 4"') == tell_story(admin, "diskfull") == ("queued", story)

    Page.open(admin, build_queue_url(here, vhost)).follow("Move whole queue to archive…").press("Move to archive")
    run_replay_job()
    assert tell_story(admin, "order:4") == ("archived", story := [*story, "archived maya"])
    open_match("dead (archive)").follow("Put back 1…").press("Put back")
    run_replay_job()
    scan_queue(here, vhost)
    assert tell_story(admin, "order:4") == ("queued", story := [*story, "put_back maya"])
    archiving.archive_messages(here, vhost, "dead", 1, "sam")
    open_match("dead (archive)").follow("Delete 1…").press("Delete archived messages", typed="dead")
    assert tell_story(admin, "order:4") == ("deleted", [*story, "archived sam", "deleted maya"])


def test_identical_messages_have_their_own_stories(here, vhost, shop, admin):
    shop.take("dead")
    publish_failures(shop, [("Timeout", "ping")] * 3)
    scan_queue(here, vhost)
    archiving.archive_messages(here, vhost, "dead", 2, "sam")
    shop.take("dead")
    scan_queue(here, vhost)
    assert sorted(item["state"] for item in search(admin, "ping")["items"]) == ["archived", "archived", "gone"]


@pytest.mark.slow
def test_one_event_that_failed_in_two_consumers_has_two_stories(here, vhost, shop, admin):
    publish_failures(shop, [("MailError: full", "event-7"), ("BillingError: no rate", "event-7")])
    scan_queue(here, vhost)
    replay(here, vhost, select=MessageSelection(text="BillingError"))
    [(_, properties, body)] = shop.take("work")
    properties.headers["x-exception-message"] = "BillingError: no rate"
    shop.channel.basic_publish("", "dead", body, properties)
    scan_queue(here, vhost)
    archiving.archive_messages(here, vhost, "dead", 11, "sam")
    assert search(admin, "event-7")["total"] == 2
    assert tell_story(admin, "mailerror") == ("archived", ["failed", "archived sam"])
    assert tell_story(admin, "billingerror") == ("archived", ["failed", "replayed", "failed_again", "archived sam"])


def test_message_that_a_consumer_held_is_found_once(here, vhost, shop, admin):
    scan_queue(here, vhost)
    held, _, _ = shop.channel.basic_get("dead")
    scan_queue(here, vhost)
    shop.channel.basic_nack(held.delivery_tag)
    shop.wait("dead", 9)
    scan_queue(here, vhost)
    assert tell_story(admin, "order:0") == ("queued", ["failed"])


def test_search_says_what_it_left_out_and_offers_a_scan(here, vhost, shop, admin):
    publish_failures(shop, [("Timeout", {"padding": "x" * 300_000})])
    scan_queue(here, vhost)
    publish_failures(shop, [("Timeout", {"order_id": "ORD-991234"})])
    queues = [build_dead_letter_queue(vhost, name, ("work",), ready=n) for name, n in (("dead", 11), ("other", 5))]
    append_snapshot(here, {Kind.QUEUE: queues})
    found = search(admin, "991234")
    assert (found["total"], found["searched"], found["searched_in_part"]) == (0, 10, 1)
    assert [(gap["messages"], gap["reason"]) for gap in found["not_searched"]] == [(5, "not_scanned"), (1, "newer")]
    in_queue = Page.open(admin, build_queue_url(here, vhost).replace("/queue?", "/messages?") + "&q=991234")
    assert "1 message was not searched." in in_queue.text
    page = Page.open(admin, "/dead-letters/search", q="991234")
    assert "6 messages were not searched." in page.text
    assert "Peeking…" in page.press("Peek again").text
    run_scan_jobs()
    assert "order_id ORD-991234" in Page.open(admin, page.address).text


def test_users_find_only_what_they_may_peek_at(here, vhost, shop, admin):
    archiving.archive_messages(here, vhost, "dead", 4, "sam")
    scan_queue(here, vhost)
    append_snapshot(here, {Kind.QUEUE: [build_dead_letter_queue(vhost, "dead", ("work",), ready=5)]})
    assert search(admin, "order")["total"] == 9
    outsider = client_of(make_user("o", (Role.ADMINISTRATOR, here, "other")))
    assert [search(outsider, "order")[name] for name in ("total", "searched", "not_searched")] == [0, 0, []]
    for url in ("/dead-letters", "/dead-letters/search?q=order"):
        assert vhost not in Page.open(outsider, url).text
    assert outsider.get("/dead-letters/search?q=order&export=1&download=1&masked=1").getvalue() == b""
    for flag in ("", "&archived=1"):
        url = build_queue_url(here, vhost).replace("/queue?", "/export?") + f"&download=1{flag}"
        assert outsider.get(url).status_code in {403, 404}
    viewer = search(client_of(make_user("v", Role.VIEWER)), "order")
    assert (viewer["total"], [gap["reason"] for gap in viewer["not_searched"]]) == (0, ["no_permission"] * 2)


@pytest.mark.slow
def test_lone_variant_has_no_card_but_can_be_grouped(here, vhost, shop, admin):
    shop.take("dead")
    publish_failures(shop, [("AuthError: denied", {"country": country}) for country in ("DE", "DE", "FR")])
    scan_queue(here, vhost)
    group = Page.open(admin, build_queue_url(here, vhost)).follow("AuthError")
    assert "Variants" not in group.text
    assert "Group by" in group.text
    assert "Values 2" in Page.open(admin, f"{group.address}&by=body.country").text


@pytest.mark.slow
def test_masked_secret_is_in_no_search_variant_or_export(here, vhost, shop, admin):
    shop.take("dead")
    secret = "hunter2planted"
    publish_failures(shop, [(f"AuthError: '{secret}' got {400 + n % 2}", {"n": n, "pin": secret}) for n in range(9)])
    scan_queue(here, vhost)
    replay(here, vhost, kind=DeleteSpec, first=1)
    archiving.archive_messages(here, vhost, "dead", 4, "sam")
    assert search(admin, secret)["total"] == 9
    MaskingRule.objects.create(kind="field", pattern="pin")
    assert search(admin, secret)["total"] == 0
    update_indexes()
    assert [search(admin, query)["total"] for query in (secret, "pin:h*", "error:hunter", "autherror")] == [0, 0, 0, 9]
    urls = ["/dead-letters", "/dead-letters/search?q=got", "/dead-letters/search?q=got&export=1&download=1&masked=1"]
    for start in (build_queue_url(here, vhost), f"/brokers/{here.pk}/archive?vhost={vhost}&name=dead"):
        group = Page.open(admin, start).follow("AuthError")
        assert "Variants 2" in group.text
        assert group.text.count("Group by") == 1
        urls += [f"{group.address}&by={field}" for field in ("", "error", "body.pin", "header.x-exception-message")]
        urls += [group.links["Delete 4…"], group.links["Export 4…"] + "&download=1&masked=1"]
    for url in urls:
        text = admin.get(url).getvalue().decode()
        assert ("AuthError" in text, secret in text) == (True, False), url
