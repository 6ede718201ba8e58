"""Pages and scripts treat a collected queue as one list of dead letters."""

import re
from contextlib import closing
from dataclasses import dataclass
from urllib.parse import urlencode

import pytest
from django.core.management import call_command
from django.test import Client
from django.urls import reverse

from brokers.core.clock import now_ms
from brokers.messages.follow.poll_metrics import add_collected_metrics
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.jobs.archive.archiving import archive_messages
from brokers.messages.models import Scan
from brokers.metrics.series.codec import decode_snapshot, encode_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from dashboard.accounts.models import Role
from dashboard.integrations.mcp.caller import ToolCallError
from dashboard.integrations.mcp.tools import failed_messages
from dashboard.integrations.mcp.write_tools import replay_messages
from dashboard.integrations.prometheus.broker_metrics import BrokerMetricsCollector, SeriesLimits
from dashboard.messages.queries.search import Search
from tests.integrations.mcp.test_acting_tools import extract_confirmation_code, set_caller
from tests.messages.collected.support import mark_collected
from tests.support.builders import SnapshotObject, append_snapshot, make_user, snapshot_queue
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.scans import publish_failures, run_replay_job, run_scan_jobs, scan_queue, update_indexes
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]


@dataclass
class Site:
    broker: Broker
    shop: Shop
    client: Client

    def poll(self, **metrics: float) -> None:
        vhost = self.shop.vhost
        detail = QueueDetail("classic", dead_letters_of=("work",), dead_letter_sources=1)
        source = QueueDetail("classic", arguments={"x-dead-letter-exchange": ""})
        queues = [
            snapshot_queue(vhost, "dead", detail=detail, ready=self.shop.count("dead"), unacked=0, **metrics),
            snapshot_queue(vhost, "work", detail=source, ready=0, unacked=0),
        ]
        objects = {Kind.VHOST: [SnapshotObject("", vhost, {}, VhostDetail())], Kind.QUEUE: queues}
        stored = append_snapshot(self.broker, objects, at_ms=now_ms(), cadence_ms=600_000)
        directory = ObjectIndex(self.broker.pk)
        directory.refresh()
        snapshot = decode_snapshot(stored.payload)
        stored.delete()
        stored.payload = encode_snapshot(add_collected_metrics(self.broker, snapshot, directory, None))
        stored.save()

    def collect(self) -> None:
        archive_messages(self.broker, self.shop.vhost, "dead", 100, "Warren")
        mark_collected(self.broker, self.shop.vhost, "dead", drained_ms=now_ms() - 1, backlog_collected_ms=1)
        self.poll()

    def open(self, page: str, *args: str, **query: str) -> Page:
        url = reverse(f"pages:{page}", args=[self.broker.pk, *args])
        return Page.open(self.client, f"{url}?{urlencode({'vhost': self.shop.vhost, 'name': 'dead'} | query)}")


@pytest.fixture
def site(any_broker, vhost):
    with closing(Shop(any_broker, vhost)) as shop:
        publish_failures(shop, [("Timeout" if n < 5 else "Declined", {"order": f"ORD-{n}"}) for n in range(7)])
        yield Site(register_test_broker(any_broker), shop, signed_in(make_user(None, Role.ADMINISTRATOR)))


def test_pages_count_collected_messages(site: Site) -> None:
    site.collect()
    assert "7 messages in 1 dead-letter queue" in site.open("broker_dead_letters").text
    assert site.client.get("/").context["live"][f"b.{site.broker.pk}.dead"].text == "7"
    assert "Dead letters 7" in site.open("queue", name="work").text
    assert "7 messages in the archive" in site.open("queue").text
    assert "Has dead letters" in site.open("broker_queues").text
    for name, count in (("has_messages", 1), ("has_backlog", 0)):
        assert len(site.client.get(f"/api/v1/brokers/{site.broker.pk}/queues?{name}=true").json()["items"]) == count
    for operation in ("queue.purge", "queue.delete"):
        assert "Warren keeps the 7 messages that it archived" in site.open("operation", operation).text


def test_api_depths_count_only_rabbitmq(site: Site) -> None:
    site.collect()
    for path in ("dead-letters", "queues?name=dead"):
        [item] = site.client.get(f"/api/v1/brokers/{site.broker.pk}/{path}").json()["items"]
        assert (item["figures"]["total"], item["collected"]) == (0, 7)
    families = {one.name: one.samples for one in BrokerMetricsCollector(now_ms(), SeriesLimits(0, 0)).collect()}
    assert [sample.value for sample in families["warren_queue_collected_messages"]] == [7]
    assert [sample.value for sample in families["warren_queue_ready_messages"]] == [0]


def test_links_to_the_queue_lead_to_collected_messages(site: Site) -> None:
    site.poll()
    key = scan_queue(site.broker, site.shop.vhost).groups.get(count=5).group.key
    site.collect()
    assert "7 messages archived" in site.open("dead_letter_queue").text
    assert "Replay 5…" in site.open("failure_group", group=key).links
    tab = site.open("messages")
    assert "empty" not in tab.text
    assert "ORD-6" in tab.follow("Browse messages").text
    assert "ORD-6" in site.open("queue").press("Peek at messages").text
    overview = site.open("broker_dead_letters")
    assert "7 messages in 2 groups" in overview.text
    assert "not grouped" not in overview.text
    assert "Archived from" in site.open("replay_selection").text
    site.open("broker_message_search", q="ORD-3").follow("Replay group…").press("Replay 5 messages")
    run_replay_job()
    assert site.shop.count("work") == 5


def test_dialog_says_where_the_group_failed(site: Site) -> None:
    site.shop.take("dead")
    site.shop.dead_letter([b"ORD-9", b"ORD-8"])
    site.collect()
    assert "Rejected in work" in site.open("broker_message_search", q="ORD-9").follow("Replay group…").text


def test_viewer_sees_only_the_count(site: Site) -> None:
    site.collect()
    site.client = signed_in(make_user(None, Role.VIEWER))
    text = site.open("dead_letter_queue").text
    assert "7 archived messages" in text
    assert "Timeout" not in text


def test_messages_left_in_rabbitmq_stay_reachable(site: Site) -> None:
    site.collect()
    CollectedQueue.objects.update(reason="The archive is full.")
    publish_failures(site.shop, [("Deadlock", {"order": "ORD-99"})] * 2)
    site.poll()
    assert "Following has stopped" in site.open("broker_message_search", q="ORD-99").text
    page = site.open("dead_letter_queue").follow("2 more messages").press("Peek at 2 messages")
    run_scan_jobs()
    assert "ORD-99" in Page.open(site.client, page.address).follow("Deadlock").text


def test_scripts_are_told_where_the_messages_are(site: Site, capsys) -> None:
    site.collect()
    vhost = site.shop.vhost
    peek = site.client.get(f"/api/v1/brokers/{site.broker.pk}/queues/{vhost}/dead/messages").json()
    body = {"broker_id": site.broker.pk, "vhost": vhost, "queue": "dead", "dry_run": True}
    assert site.client.post("/api/v1/replays", body, content_type="application/json").json()["total"] == 7
    replay = site.client.post("/api/v1/replays", body | {"inbox": False}, content_type="application/json").json()
    assert "7 messages in Warren's archive" in peek["collected_note"]
    assert "--from-archive" in replay["collected_note"]
    call_command("messages", "peek", site.broker.name, vhost, "dead")
    call_command("replay", site.broker.name, vhost, "dead", "--dry-run", "--no-from-archive")
    assert capsys.readouterr().err.count("7 messages in Warren's archive") == 2
    call_command("replay", site.broker.name, vhost, "dead", "--dry-run")
    assert '"total": 7' in capsys.readouterr().out


def test_search_offers_what_covers_the_queue(site: Site) -> None:
    site.poll()
    assert site.open("broker_message_search", q="ORD-3").fields("Peek")["next"].endswith("ORD-3")
    site.poll(message_bytes=1e9)
    assert "Follow…" in site.open("broker_message_search", q="ORD-3").links
    site.client = signed_in(make_user(None, (Role.ADMINISTRATOR, site.broker)))
    page = site.open("broker_message_search", q="ORD-3").follow("Move to archive…").press("Move to archive")
    assert "storing and indexing 7 more messages" in page.text
    run_replay_job()
    page = Page.open(site.client, page.address)
    assert "not searched" not in page.text
    assert "Replay group…" in page.links


def test_group_is_not_replayed_from_search_while_its_backlog_arrives(site: Site) -> None:
    site.poll()
    mark_collected(site.broker, site.shop.vhost, "dead")
    archive_messages(site.broker, site.shop.vhost, "dead", 3, "Warren")
    page = site.open("broker_message_search", q="ORD-1")
    assert "4 messages were not searched" in page.text
    assert "3 messages so far" in page.text
    assert "Replay group…" not in page.links


def test_messages_that_are_indexed_during_a_search_count_as_not_searched(site: Site, monkeypatch) -> None:
    archive_messages(site.broker, site.shop.vhost, "dead", 6, "Warren")
    update_indexes()
    archive_messages(site.broker, site.shop.vhost, "dead", 1, "Warren")
    site.poll()
    monkeypatch.setattr("dashboard.messages.queries.visible_scans._WAIT_S", -1)
    monkeypatch.setattr(Search, "list_selections", lambda _: update_indexes() or [])
    page = site.open("broker_message_search", q="ORD-6")
    assert "1 message was not searched" in page.text
    assert "This page updates by itself" in page.text


@pytest.mark.parametrize("is_backlog", [True, False])
def test_only_an_unindexed_backlog_delays_a_replay(site: Site, monkeypatch, is_backlog: bool) -> None:
    archive_messages(site.broker, site.shop.vhost, "dead", 6, "Warren")
    before_ms = now_ms()
    update_indexes()
    archive_messages(site.broker, site.shop.vhost, "dead", 1, "Warren")
    mark_collected(site.broker, site.shop.vhost, "dead", backlog_collected_ms=now_ms() if is_backlog else before_ms)
    site.poll()
    monkeypatch.setattr("dashboard.messages.queries.visible_scans._WAIT_S", -1)
    page = site.open("broker_message_search", q="ORD-1")
    assert "1 message was not searched" in page.text
    assert ("Replay group…" in page.links) is not is_backlog


def test_growth_is_not_dated_before_collecting_began(site: Site) -> None:
    row = mark_collected(site.broker, site.shop.vhost, "dead", confirmed_ms=now_ms())
    archive_messages(site.broker, site.shop.vhost, "dead", 7, "Warren")
    update_indexes()
    assert Scan.objects.get().previous_ms == row.confirmed_ms


def test_assistant_lists_and_replays_collected_groups(site: Site) -> None:
    site.collect()
    place = site.broker.name, site.shop.vhost, "dead"
    set_caller(Role.VIEWER)
    with pytest.raises(ToolCallError):
        failed_messages(*place)
    set_caller(Role.ADMINISTRATOR)
    group = re.search(r"5 × .*Group (\S+)\.", failed_messages(*place))[1]
    replay_messages(*place, group, extract_confirmation_code(replay_messages(*place, group)))
    run_replay_job()
    assert site.shop.count("work") == 5
