"""A message has one search result, which follows Warren's own actions at once."""

import pytest
from django.urls import reverse

from brokers.core import clock
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.jobs.models import Job
from brokers.messages.content.models import MaskingRule
from brokers.messages.index import actions, draft, index, update, upkeep
from brokers.messages.index.index import load_index
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.erase.job_copies import erase_copies
from brokers.messages.jobs.peek import job as peek_job
from brokers.messages.jobs.peek import sources
from brokers.messages.ledger.spec import DeleteSpec, PutBackInArchiveSpec, PutBackSpec, Target
from brokers.messages.models import ArchivedMessage, LedgerBatch
from brokers.messages.store.space import measure_archive_space
from brokers.registry.models import BrokerObject
from brokers.registry.slots import save_object_details_and_deletions
from brokers.topology.stored import refresh_stored_topology
from tests.messages.pages.test_queue_page import build_queue_url
from tests.messages.replays.dialogs import Dialog
from tests.messages.scans.test_search import search, tell_story
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.messages.scans import publish_failures, run_replay_job, scan_queue, update_indexes
from tests.support.messages.stored_text import read_all_tables
from tests.support.warren.pages import Page

pytestmark = pytest.mark.gate


@pytest.fixture(autouse=True)
def orders(shop):
    shop.take("dead")
    publish_failures(shop, [("Timeout", {"customer": f"planted{number}"}) for number in range(3)])
    shop.wait("dead", 3)


def open_search(client, query):
    return Page.open(client, "/dead-letters/search", q=query)


def list_gaps(client):
    return [(gap["reason"], gap["messages"]) for gap in search(client, "planted")["not_searched"]]


def test_messages_that_were_put_back_are_in_the_queue_again(here, vhost, shop, admin):
    scan_queue(here, vhost)
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    assert tell_story(admin, "planted1") == ("deleted", ["failed", "deleted"])
    replay(here, vhost, kind=PutBackSpec, undo_of=deletion.pk)
    for _ in range(2):
        assert tell_story(admin, "planted1") == ("queued", ["failed", "deleted", "put_back"])
        assert "Replay 3…" in Page.open(admin, build_queue_url(here, vhost)).links
        scan_queue(here, vhost)
    open_search(admin, "planted1").follow("Replay…").press("Replay 1 message")
    run_replay_job()
    assert shop.bodies("work") == [b'{"customer": "planted1"}']
    assert tell_story(admin, "planted1") == ("replayed", ["failed", "deleted", "put_back", "replayed maya"])


def test_put_back_shows_without_a_peek(here, vhost, admin):
    refresh_stored_topology(here, vhost)
    archiving.archive_messages(here, vhost, "dead", 3, "sam")
    update_indexes()
    sent = replay(here, vhost, from_archive=True, keeps_undo=True)
    replay(here, vhost, kind=PutBackSpec, undo_of=sent.pk)
    story = ["failed", "archived sam", "replayed", "put_back"]
    assert tell_story(admin, "planted1") == ("put_back", story)
    scan_queue(here, vhost)
    assert tell_story(admin, "planted1") == ("queued", story)


def test_message_can_leave_its_queue_twice(here, vhost, admin):
    scan_queue(here, vhost)
    archiving.archive_messages(here, vhost, "dead", 3, "sam")
    update_indexes()
    deletion = replay(here, vhost, kind=DeleteSpec, from_archive=True, keeps_undo=True)
    replay(here, vhost, kind=PutBackSpec, undo_of=deletion.pk)
    replay(here, vhost, kind=DeleteSpec)
    assert tell_story(admin, "planted1") == ("deleted", ["failed", "archived sam", "deleted", "put_back", "deleted"])


def test_put_back_while_a_peek_waits_gives_one_result(here, vhost, admin, monkeypatch):
    scan_queue(here, vhost)
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    peek_queue = sources.peek_queue

    def put_back_and_peek(*arguments, **options):
        replay(here, vhost, kind=PutBackSpec, undo_of=deletion.pk)
        return peek_queue(*arguments, **options)

    monkeypatch.setattr(sources, "peek_queue", put_back_and_peek)
    scan_queue(here, vhost)
    assert tell_story(admin, "planted1") == ("queued", ["failed", "deleted", "put_back"])


def test_large_put_back_is_indexed_in_steps(here, vhost, admin, monkeypatch):
    scan_queue(here, vhost)
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    for module in (actions, update):
        monkeypatch.setattr(module, "STEP_MESSAGES", 1)
    monkeypatch.setattr(actions, "SMALL_READ", 0)
    replay(here, vhost, kind=PutBackSpec, undo_of=deletion.pk)
    assert ("indexing", 3) in list_gaps(admin)
    update_indexes()
    assert [one["state"] for one in search(admin, "planted")["items"]] == ["queued"] * 3


def test_used_undo_copy_is_not_listed_while_the_index_is_behind(here, vhost, shop, admin, monkeypatch):
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    update_indexes()
    replay(here, vhost, kind=PutBackInArchiveSpec, undo_of=deletion.pk)
    publish_failures(shop, [("Timeout", number) for number in range(9)])
    shop.wait("dead", 9)
    replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    monkeypatch.setattr(upkeep, "_SMALL", 4)
    assert tell_story(admin, "planted1") == ("archived", ["failed", "put_back"])


def test_erasing_a_jobs_copies_erases_their_index(here, vhost):
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    update_indexes()
    erase_copies(deletion)
    assert b"planted" not in read_all_tables()


def test_erasing_names_the_last_copy_of_a_waiting_message(here, vhost, admin):
    archiving.archive_messages(here, vhost, "dead", 3, "sam")
    update_indexes()
    deletion = replay(here, vhost, kind=DeleteSpec, from_archive=True, keeps_undo=True)
    replay(here, vhost, kind=PutBackInArchiveSpec, undo_of=deletion.pk)
    assert tell_story(admin, "planted1") == ("archived", ["failed", "archived sam", "deleted", "put_back"])

    dialog = open_search(admin, "planted1").follow("Erase…")
    assert "still waiting for a replay" in dialog.text
    assert "last copy of customer planted1 from dead" in dialog.text
    dialog.submit_query("Continue").press("Erase copies")
    assert measure_archive_space().messages == 3

    waiting = ArchivedMessage.objects.filter(place="here").order_by("pk")[1]
    dialog.submit_query("Continue", last_copy=waiting.pk).press("Erase all copies")
    assert measure_archive_space().messages == 2
    assert b"planted1" not in read_all_tables()


def test_erasing_one_of_two_identical_messages_keeps_the_other(here, vhost, shop, admin):
    shop.take("dead")
    for _ in range(2):
        shop.channel.basic_publish("", "dead", b"twin")
    first, second = archiving.archive_messages(here, vhost, "dead", 2, "sam").ids
    found = search(admin, "twin")["items"]
    assert len(found) == 2
    path = f"/api/v1/brokers/{here.pk}/messages/erase"
    body = {"vhost": vhost, "queue": "dead", "digest": found[0]["digest"], "expected_messages": 2}
    assert f"({first}, {second})" in admin.post(path, body, "application/json").json()["detail"]
    assert admin.post(path, body | {"last_copies": [first]}, "application/json").json() == {"deleted": 1}
    assert list(ArchivedMessage.objects.filter(place="here").values_list("pk", flat=True)) == [second]


def test_undo_copy_that_no_peek_saw_is_found_and_erased(here, vhost, admin):
    replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    [found] = search(admin, "planted1")["items"]
    assert (found["state"], found["copies"]) == ("deleted", ["undo"])
    assert "Erased 1 copy" in open_search(admin, "planted1").follow("Erase…").press("Erase all copies").text
    tables = read_all_tables()
    assert (b"planted1" in tables, b"planted2" in tables) == (False, True)


def test_deleted_message_can_be_replayed_alone(here, vhost, shop, admin):
    replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    Dialog(admin, open_search(admin, "planted1").links["Replay…"]).submit().submit(do="start")
    run_replay_job()
    assert shop.bodies("work") == [b'{"customer": "planted1"}']
    assert [search(admin, f"planted{number}")["items"][0]["state"] for number in range(3)] == [
        "deleted",
        "replayed",
        "deleted",
    ]


def test_search_reports_the_copies_that_it_has_not_indexed(here, vhost, admin, monkeypatch):
    monkeypatch.setattr(upkeep, "_SMALL", 1)
    replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    assert ("indexing", 3) in list_gaps(admin)
    update_indexes()
    assert search(admin, "planted1")["total"] == 1


def test_each_message_has_the_time_of_its_own_batch(here, vhost, admin):
    scan_queue(here, vhost)
    replay(here, vhost, rate=1)
    times = [search(admin, f"planted{number}")["items"][0]["story"][-1]["at"] for number in range(3)]
    assert times == sorted(times)
    assert len(set(times)) == LedgerBatch.objects.count() > 1


@pytest.mark.parametrize("is_declared_again", [False, True])
def test_message_of_a_deleted_queue_is_gone_and_can_be_erased(here, vhost, admin, is_declared_again):
    scan_queue(here, vhost)
    slot = BrokerObject.objects.get(name="dead").slot
    for gone_ms in (clock.now_ms(), None)[: 1 + is_declared_again]:
        save_object_details_and_deletions(here, "queue", {}, {slot: gone_ms})
    assert "This queue was deleted" in Page.open(admin, build_dead_letters_url(here.pk, vhost, "dead")).text
    page = open_search(admin, "planted1")
    assert "Queue deleted" in page.text
    assert not {"Replay…", "Replay group…"} & set(page.links)
    assert "Erased 1 copy" in page.follow("Erase…").press("Erase all copies").text
    assert "2 messages Copied by peeks" in Page.open(admin, "/archive").text
    tables = read_all_tables()
    assert (b"planted1" in tables, b"planted2" in tables) == (False, True)


def test_parked_message_has_not_failed_again(here, vhost, shop, admin):
    shop.channel.queue_declare("parking")
    replay(here, vhost, target=Target("queue", queue="parking"), first=1)
    scan = scan_queue(here, vhost, "parking")
    assert scan.groups.get().came_back == 0
    assert not load_index(scan).repeated_failures_mask.any()
    [parked] = [one for one in search(admin, "planted0")["items"] if one["queue"] == "parking"]
    assert [event["kind"] for event in parked["story"]] == ["failed", "replayed"]


def test_peeked_messages_are_not_in_the_archive(here, vhost, shop):
    scan_queue(here, vhost)
    assert (measure_archive_space().messages, upkeep.list_archives()) == (0, [])
    replay(here, vhost, from_archive=True)
    assert (shop.count("dead"), shop.count("work")) == (3, 0)


def test_groups_come_before_the_text(here, vhost, admin, monkeypatch):
    MaskingRule.objects.create(kind="field", pattern="customer")
    monkeypatch.setattr(draft, "SMALL_READ", 1)
    index_messages = peek_job._index_messages
    seen = []

    def check_and_index(scan, running):
        running.save_progress(counts={"indexed": 0, "total": 3})
        Job.objects.update(counts=running.counts)
        seen.append(Page.open(admin, build_queue_url(here, vhost)).links)
        progress = reverse("pages:scan_progress", args=[here.pk], query={"vhost": vhost, "name": "dead"})
        assert "Indexing for search: 0 of 3" in admin.get(progress).text
        assert admin.get(f"{progress}&grouping")["HX-Trigger"] == "warren:refresh"
        assert ("indexing", 3) in list_gaps(admin)
        with pytest.raises(ScanUnavailableError, match="still indexing 3 messages"):
            select_messages(scan, Selection(query="timeout"))
        index_messages(scan, running)

    monkeypatch.setattr(peek_job, "_index_messages", check_and_index)
    scan_queue(here, vhost)
    assert "Replay 3…" in seen[0]
    assert (search(admin, "timeout")["total"], search(admin, "planted1")["total"]) == (3, 0)


def test_text_of_a_canceled_peek_is_indexed_in_the_background(here, vhost, admin, monkeypatch):
    monkeypatch.setattr(draft, "SMALL_READ", 1)
    monkeypatch.setattr(peek_job, "_index_messages", lambda *_: 1 / 0)
    assert run_job_inline(peek_job.start_scan(here, vhost, "dead", 100, "maya")).state == "failed"
    assert "Indexing for search: 0 of 3" in Page.open(admin, build_queue_url(here, vhost)).text
    update_indexes()
    assert search(admin, "planted1")["total"] == 1
    assert Job.objects.count() == 1


def test_readers_share_one_index(here, vhost):
    scan_queue(here, vhost)
    first, second = (index.load_index(find_latest_scan(here.pk, vhost, "dead")) for _ in range(2))
    assert first is second
    assert not first.records.flags.writeable
