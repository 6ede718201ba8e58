"""A rescan reuses the stored messages, and never changes what a user has selected."""

import random

import pytest

from brokers.core import clock
from brokers.messages.index import arrivals, draft, upkeep
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import MessageLoader, iter_scanned_messages
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger.spec import DeleteSpec
from brokers.messages.models import ArchiveSegment, GroupEvent, Reason, Scan
from brokers.messages.store.segments import get_segments
from tests.messages.pages.test_queue_page import build_queue_url
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.messages.scans import publish_failures, run_replay_job, scan_queue, update_indexes
from tests.support.warren.pages import Page

pytestmark = pytest.mark.gate


def test_rescan_analyzes_only_new_messages(here, vhost, shop):
    scan_queue(here, vhost)
    publish_failures(shop, [("KeyError: 'sku'", 1), ("KeyError: 'sku'", 2)])
    job = run_job_inline(start_scan(here, vhost, "dead", 100, ""))
    assert (job.counts["read"], job.counts["total"]) == (11, 2)
    assert ArchiveSegment.objects.get().count == 11
    assert sorted(Scan.objects.get().groups.values_list("count", "growth")) == [(2, 2), (3, 0), (6, 0)]


def test_open_dialog_survives_a_rescan_and_leaves_new_messages_alone(here, vhost, shop, admin):
    scan_queue(here, vhost)
    dialog = Page.open(admin, build_queue_url(here, vhost)).follow("Delete 9…")
    publish_failures(shop, [("Timeout", "new")])
    scan_queue(here, vhost)
    dialog.press("Delete 9 messages", typed="dead")
    run_replay_job()
    assert shop.bodies("dead") == [b'"new"']


@pytest.mark.slow
def test_scan_matches_the_queue_after_any_changes(here, vhost, shop):
    shop.take("dead")
    chance, queue, deleted = random.Random(55), [], 0
    for _ in range(25):
        new = [chance.randrange(6) for _ in range(chance.randrange(2, 5))]
        publish_failures(shop, [("ABC"[number % 3] + "Error: failed", number) for number in new])
        queue += new
        if chance.random() < 0.3:
            scan_queue(here, vhost, limit=1)
        scan = scan_queue(here, vhost)
        assert [(one.position, int(one.raw.body)) for one in iter_scanned_messages(scan)] == list(enumerate(queue, 1))
        assert select_messages(scan, Selection(query="aerror")).count == sum(number % 3 == 0 for number in queue)
        if chance.random() < 0.5:
            replay(here, vhost, kind=DeleteSpec, first=1)
            deleted += 1
        else:
            shop.channel.basic_get("dead", auto_ack=True)
        del queue[0]
    assert len(load_index(scan_queue(here, vhost)).segments) == 1
    assert sum(GroupEvent.objects.filter(kind="deleted").values_list("count", flat=True)) == deleted


def test_removed_messages_are_forgotten_after_a_day(here, vhost, shop, monkeypatch):
    scan_queue(here, vhost)
    archiving.archive_messages(here, vhost, "dead", 4, "sam")
    now_ms = clock.now_ms
    for hours in (20, 25):
        monkeypatch.setattr(clock, "now_ms", lambda hours=hours: now_ms() + hours * clock.HOUR_MS)
        scan = scan_queue(here, vhost)
    assert len(load_index(scan)) == 5
    scan_queue(here, vhost)
    assert get_segments(Reason.PEEKED).get().count == 5


@pytest.mark.parametrize("is_discarded", [False, True])
def test_rescan_can_be_stopped_during_its_analysis(here, vhost, shop, admin, monkeypatch, is_discarded):
    scan_queue(here, vhost)
    publish_failures(shop, [("Timeout", 1)])

    def stop_and_load(scan):
        page = Page.open(admin, build_queue_url(here, vhost))
        page.follow("Discard copies…").press("Discard copies") if is_discarded else page.press("Cancel")
        return MessageLoader(scan)

    with monkeypatch.context() as patch:
        patch.setattr(draft, "MessageLoader", stop_and_load)
        patch.setattr("brokers.jobs.running_job.SYNC_S", 0)
        job = run_job_inline(start_scan(here, vhost, "dead", 100, "maya"))
    assert job.detail == ("The copies were discarded." if is_discarded else "The job was canceled.")
    assert [len(list(iter_scanned_messages(scan))) for scan in Scan.objects.all()] == ([] if is_discarded else [9])
    assert scan_queue(here, vhost).count == 10


def test_large_archive_is_indexed_in_the_background(here, vhost, shop, admin, monkeypatch):
    monkeypatch.setattr(upkeep, "_SMALL", 5)
    archiving.archive_messages(here, vhost, "dead", 9, "sam")
    page = Page.open(admin, f"/brokers/{here.pk}/archive", vhost=vhost, name="dead")
    assert "Indexing the archive: 0 of 9" in page.text
    update_indexes()
    assert "Replay 9…" in Page.open(admin, page.address).links


def test_variant_is_refused_if_a_rescan_changed_its_messages(here, vhost, shop, admin):
    publish_failures(shop, [(f"BankError: account {min(number, 12)} refused", number) for number in range(20)])
    scan_queue(here, vhost)
    page = Page.open(admin, build_queue_url(here, vhost)).follow("BankError").follow("account … refused")
    publish_failures(shop, [(f"BankError: account {number} refused", number) for number in range(100, 260)])
    scan_queue(here, vhost)
    assert "has regrouped these messages" in page.follow("Delete 12…").text


def test_new_exception_gets_a_group_beyond_the_limit(here, vhost, shop, monkeypatch):
    monkeypatch.setattr(arrivals, "MAX_GROUPS", 4)
    for errors in (["a", "b", "c"], ["d", "e"]):
        publish_failures(shop, [(f"NoisyError: {error}", 1) for error in errors])
        scan_queue(here, vhost)
    publish_failures(shop, [("CardError: declined", 1)])
    counts = dict(scan_queue(here, vhost).groups.values_list("group__title", "count"))
    assert counts["CardError"] == 1
