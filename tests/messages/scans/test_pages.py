"""The pages of a scan: they work without the broker, and follow replays, masking rules and permissions."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.messages.ledger.spec import MessageSelection, Target
from brokers.messages.models import Scan
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.messages.dead_letters.conftest import build_dead_letter_queue
from tests.messages.pages.test_queue_page import build_queue_url, client_of
from tests.support.builders import append_snapshot, make_user
from tests.support.messages.dead_letters import Shop, replay
from tests.support.messages.scans import fill_with_failures, run_scan_jobs, scan_queue
from tests.support.warren.pages import Page, read_html

pytestmark = pytest.mark.gate


def fetch_page_text(client: Client, url: str) -> str:
    response = client.get(url, follow=True)
    assert response.status_code == 200
    main = read_html(response).partition("<main")[2]
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", main)).split())


def find_group_url(title: str) -> str:
    [row] = [row for row in build_group_rows(Scan.objects.get()) if row.summary.title.startswith(title)]
    return row.url


def test_stored_scan_can_be_browsed_without_contacting_the_broker(
    here: Broker, vhost: str, shop: Shop, admin: Client
) -> None:
    shop.take("dead")
    fill_with_failures(shop, 200)
    page = build_queue_url(here, vhost)
    assert "Peek at 200 messages" in fetch_page_text(admin, page)
    for _ in range(2):
        assert admin.post(page.replace("/queue?", "/scan?")).status_code == 302
    assert "Starting the peek" in fetch_page_text(admin, page)
    assert [job.detail for job in run_scan_jobs()] == ["Grouped 200 messages."]
    assert admin.get(page.replace("/queue?", "/scan/progress?"))["HX-Trigger"] == "warren:refresh"
    assert len(shop.take("dead")) == 200
    Broker.objects.update(management_url="http://127.0.0.1:1")

    assert "Replay 90…" in fetch_page_text(admin, page)
    assert "Replay 200… More" in fetch_page_text(admin, page)
    assert "Archive 200… Export 200… Delete 200…" in fetch_page_text(admin, page)
    group = fetch_page_text(admin, find_group_url("SocketTimeoutException"))
    assert "Read timed out after 2000 ms calling POST /v2/captures/90" in group
    assert "Show 3 library frames" in group
    assert "x-app-version Header 2.15.0 90 100%" in group
    assert "acquirer Body northpay 89 99% cardline 1 1%" in group
    assert "currency Body EUR 90" in fetch_page_text(
        admin, find_group_url("SocketTimeoutException") + "&show=body.currency"
    )
    assert "Order ORD-200 was already captured" in fetch_page_text(admin, find_group_url("IllegalStateException"))
    messages = page.replace("/queue?", "/messages?")
    assert "151 to 200 of 200" in fetch_page_text(admin, f"{messages}&page=4")
    assert "Replay 1…" in fetch_page_text(admin, f"{messages}&text=%22order_id%22:+%22ord-123%22")
    assert "Replay 14…" in fetch_page_text(admin, f"{messages}&field=body.currency&value=XAU")
    assert "No matching messages" in fetch_page_text(admin, f"{messages}&field=nothing&group=%00&digest=zz&page=x")
    assert "200 messages in 8 groups" in fetch_page_text(admin, "/dead-letters")
    assert "NullPointer" not in fetch_page_text(admin, "/dead-letters?group_text=deadlock")
    assert set(AuditEntry.objects.filter(action__startswith="letters").values_list("action", "outcome")) == {
        ("letters.scan", "done")
    }


@pytest.mark.slow
def test_history_shows_replays_and_repeated_failures(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    scan_queue(here, vhost)
    url = find_group_url("ProviderTimeout")
    key = url.rpartition("=")[2]
    replay(here, vhost, select=MessageSelection(groups=(key,)), first=4, target=Target("own_queue"))
    after_replay = fetch_page_text(admin, url)
    assert "Replay 2…" in after_replay
    assert "4 replayed" in after_replay

    for _ in range(3):
        shop.channel.basic_reject(shop._get("work")[0].delivery_tag, requeue=False)
    _, properties, body = shop.take("work")[0]
    properties.headers["x-exception-message"] = "Disk full"
    shop.channel.basic_publish("", "dead", body, properties)
    shop.wait("dead", 9)
    scan_queue(here, vhost)
    rescanned = fetch_page_text(admin, url)
    assert "3 came back after replay" in rescanned
    assert "3 came back with the same error" in rescanned
    assert "1 came back in another group" in rescanned
    assert "The other 1 did not come back" in rescanned
    assert "Failed once 2 Came back 3 Replayed or removed 4" in rescanned
    assert "+3 since" in fetch_page_text(admin, build_queue_url(here, vhost))

    admin.post(build_queue_url(here, vhost), {"do": "take", "count": "9"})
    archived = fetch_page_text(admin, url)
    assert "No messages left" in archived
    assert "5 archived" in archived


def test_note_returns_to_the_archived_group(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    scan_queue(here, vhost)
    url = find_group_url("ProviderTimeout") + "&archived=1"
    admin.post(build_queue_url(here, vhost), {"do": "take", "count": "9"})
    [link] = re.findall(r'href="([^"]*/group/note[^"]*)"', read_html(admin.get(url)))
    assert "archived=1" in admin.post(unescape(link), {"note": "Ask the provider"})["Location"]


def test_notes_are_kept_after_a_scan_is_discarded(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    scan_queue(here, vhost)
    url = find_group_url("ProviderTimeout")
    assert "required" in read_html(admin.post(url.replace("/group?", "/group/note?"), {"note": " "}))
    admin.post(url.replace("/group?", "/group/note?"), {"note": "Ask the provider <b>"})
    admin.post(url.replace("/group?", "/group/silence?"), {"silenced": "1"})
    listed = read_html(admin.get(build_queue_url(here, vhost)))
    assert listed.index("CardRefused") < listed.index("ProviderTimeout") < listed.index("Ask the provider &lt;b&gt;")

    admin.post(build_queue_url(here, vhost).replace("/queue?", "/scan/discard?"))
    page = fetch_page_text(admin, url)
    assert "No recent peek" in page
    assert "Note from maya Ask the provider <b>" in page
    assert "no answer for order" not in page


def test_purge_discards_the_scan(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    scan_queue(here, vhost)
    Page.open(admin, f"/brokers/{here.pk}/operations/queue.purge", vhost=vhost, name="dead").press(
        "Purge dead", typed="dead"
    )
    assert (shop.count("dead"), Scan.objects.count()) == (0, 0)


def test_partial_scan_shows_how_many_messages_it_covers(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    scan_queue(here, vhost, limit=4)
    for url in (build_queue_url(here, vhost), find_group_url("CardRefused")):
        assert "cover only the first 4 of 9 messages. The peek was limited to 4" in fetch_page_text(admin, url)


@pytest.mark.parametrize("role", [Role.VIEWER, Role.OPERATOR])
def test_scan_requires_the_peek_permission(here: Broker, vhost: str, shop: Shop, role: Role) -> None:
    scan_queue(here, vhost)
    client, page, group = client_of(make_user("v", role)), build_queue_url(here, vhost), find_group_url("CardRefused")
    assert "CardRefused" not in fetch_page_text(client, page) + fetch_page_text(client, "/dead-letters")
    for url in (group, page.replace("/queue?", "/messages?"), page.replace("/queue?", "/scan/progress?")):
        assert client.get(url).status_code == 403
    for url in (page.replace("/queue?", "/scan?"), group.replace("/group?", "/group/silence?")):
        assert client.post(url).status_code == 403


def test_group_list_offers_a_rescan_if_the_queue_has_grown(here: Broker, vhost: str, shop: Shop, admin: Client) -> None:
    shop.take("dead")
    fill_with_failures(shop, 200)
    admin.post(build_queue_url(here, vhost).replace("/queue?", "/scan?"))
    run_scan_jobs()
    append_snapshot(here, {Kind.QUEUE: [build_dead_letter_queue(vhost, "dead", ("work",), ready=830)]})
    page = fetch_page_text(admin, "/dead-letters")
    assert "630 messages were not grouped. Grouped 200" in page
    assert "630 Peek again" in page
