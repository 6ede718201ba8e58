"""Damaged segments, and the links between a message's attempts."""

import json

import pika
import pytest

from brokers.detection.registry import get_detectors
from brokers.jobs.models import Job
from brokers.messages.index.attempts import count_returned_originals
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import Edit, MessageSelection, ReplaySpec
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Scan
from brokers.messages.store.undo_copies import iter_undo_copies
from dashboard.accounts.models import Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.messages.auto_scans.site import poll_now
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.messages.replays.test_selections import url
from tests.messages.replays.test_undo import open_job, run_job
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.messages.scans import read_messages, scan_queue, update_indexes
from tests.support.warren.detectors import run_detector
from tests.support.warren.pages import Page

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def archive(watched_broker, vhost, shop, api):
    def take_all():
        path = f"/brokers/{watched_broker.pk}/queues/{vhost}/dead/messages/take"
        assert api.status(path, "POST", {"count": shop.count("dead")}) == 200

    return take_all


@pytest.fixture
def damaged(shop, archive):
    """Three segments, of which the second is damaged."""
    for bodies in ([b"first"], [b"lost", b"lost too"], [b"last"]):
        shop.dead_letter(bodies)
        archive()
    segment = ArchiveSegment.objects.get(count=2)
    segment.sealed = bytes(segment.sealed)[:-1]
    segment.save()


def reject_first(shop, count):
    """Fail the first messages in the work queue, and process the others."""
    for _ in range(count):
        shop.channel.basic_reject(shop.channel.basic_get("work")[0].delivery_tag, requeue=False)
    shop.take("work")
    shop.wait("dead", count)


@pytest.mark.usefixtures("damaged")
def test_replay_skips_and_counts_a_damaged_segment(watched_broker, vhost, shop, api, admin):
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "inbox": True}
    assert "is damaged" in api.call("POST", "/replays", body | {"dry_run": True}).text
    dialog = open_replay_dialog(admin, watched_broker, vhost, archived="1")
    assert dialog.button == "Replay 2 messages"
    dialog.submit(do="start")
    job = run_job()
    assert shop.bodies("work") == [b"first", b"last"]
    result = api.call("GET", f"/replays/{job.pk}").json()
    assert (result["outcome"], result["counts"]["damaged"], result["counts"]["held"]) == ("incomplete", 2, 2)
    assert "2 sent, 2 skipped as damaged" in open_job(admin, job).text


@pytest.mark.parametrize("is_group", [False, True])
def test_dialog_counts_the_damage_that_its_preview_finds(watched_broker, vhost, shop, admin, archive, is_group):
    for bodies in ([b"lost", b"lost too"], [b"intact"]):
        shop.dead_letter(bodies)
        archive()
    update_indexes()
    scan = Scan.objects.get()
    group = f"&group={build_group_rows(scan)[0].key}" if is_group else ""
    ArchiveSegment.objects.filter(count=2).update(sealed=bytes(40))
    dialog = Dialog(admin, f"{url(scan, 'replay')}&archived=1{group}").submit()
    assert dialog.button == "Replay 1 message"
    assert "damaged" in dialog.text
    dialog.submit(do="start")
    assert run_job().detail == ("1 sent." if is_group else "1 sent, 2 skipped as damaged.")
    assert shop.bodies("work") == [b"intact"]


@pytest.mark.usefixtures("damaged")
def test_damage_is_a_problem_until_its_messages_are_deleted(watched_broker, vhost, shop, admin):
    assert "damaged" in Page.open(admin, f"/brokers/{watched_broker.pk}/archive", vhost=vhost, name="dead").text
    poll_now(watched_broker.pk)
    detector = get_detectors()["stored_messages"]
    (finding,) = run_detector(detector, watched_broker).findings
    url = finding.links[0][1]
    assert "Deleted 2 messages" in Page.open(admin, url).press("Delete damaged messages", typed="dead").text
    assert not run_detector(detector, watched_broker).findings
    assert replay(watched_broker, vhost, from_archive=True).detail == "2 sent."
    assert shop.bodies("work") == [b"first", b"last"]


@pytest.mark.usefixtures("damaged")
def test_put_back_returns_the_intact_messages(watched_broker, vhost, shop, api):
    body = {"vhost": vhost, "queue": "dead", "ids": None}
    assert "2 of 4 messages stayed" in api.call("POST", f"/brokers/{watched_broker.pk}/inbox/put-back", body).text
    assert shop.bodies("dead") == [b"first", b"last"]


@pytest.mark.parametrize("from_archive", [False, True])
def test_put_back_skips_only_the_originals_that_came_back(watched_broker, vhost, shop, admin, archive, from_archive):
    read = archive if from_archive else lambda: scan_queue(watched_broker, vhost)
    bodies = [b"a", b"twin", b"twin", b"z"]
    shop.dead_letter(bodies)
    read()
    job = replay(watched_broker, vhost, from_archive=from_archive, keeps_undo=True)
    reject_first(shop, 2)
    read()
    dialog = open_job(admin, job).follow("Put back…")
    dialog.press("Put back")
    assert run_job().state == "done"
    assert sorted(message.body for _, message in iter_undo_copies(job.pk)) == [b"a", b"twin"]
    assert "Skip the 2 of 4 that already came back" in dialog.text
    assert "may have come back" not in dialog.text
    assert "every message has already come back" in dialog.press("Put back").text
    assert "would only add duplicates" in open_job(admin, job).follow("Put back…").text
    replay(watched_broker, vhost, from_archive=from_archive)
    assert sorted(shop.bodies("work")) == bodies


@pytest.mark.parametrize("error", ["", "no stock"])
def test_dialog_and_job_tell_groups_with_one_title_apart(watched_broker, vhost, shop, admin, error):
    types, headers = ["Charge", "Refund"], {"x-exception-message": error} if error else {}
    shop.dead_letter([b"a", b"b"], lambda number: pika.BasicProperties(type=types[number], headers=headers))
    scan = scan_queue(watched_broker, vhost)
    rows = build_group_rows(scan)
    assert len(rows) == 2
    origin = "no stock · Failed in work" if error else "Rejected in work"
    for row in rows:
        dialog = Page.open(admin, f"{url(scan, 'replay')}&group={row.key}")
        assert f"{error or origin} · {row.summary.message_type}" in dialog.text
    for row in rows:
        job = replay(watched_broker, vhost, select=MessageSelection(groups=(row.key,)))
        assert f"{origin} · {row.summary.message_type}" in open_job(admin, job).text


def test_put_back_asks_for_a_peek_only_for_unidentified_failures(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b", b"c", b"d"])
    job = replay(watched_broker, vhost, keeps_undo=True)
    reject_first(shop, 1)
    scan_queue(watched_broker, vhost)
    job.refresh_from_db()
    Job.objects.filter(pk=job.pk).update(counts=job.counts | {"came_back": 3})
    dialog = open_job(admin, job).follow("Put back…")
    assert "Skip the 1 of 4" in dialog.text
    assert "Up to 2 more may have come back" in dialog.text


@pytest.mark.parametrize(("query", "count"), [("", 1), ("?skip_returned=false", 2)])
def test_api_skips_returned_originals_unless_asked(watched_broker, vhost, shop, api, query, count):
    shop.dead_letter([b"a", b"b"])
    job = replay(watched_broker, vhost, keeps_undo=True)
    reject_first(shop, 1)
    scan_queue(watched_broker, vhost)
    assert api.status(f"/replays/{job.pk}/put-back{query}", "POST") == 201
    assert run_job().counts["put_back"] == count


@pytest.mark.parametrize("is_deleted", [False, True])
def test_erasing_a_result_covers_every_attempt(watched_broker, vhost, shop, api, admin, archive, is_deleted):
    shop.dead_letter([b"customer-77", b"other"])
    for _ in range(2):
        replay(watched_broker, vhost, keeps_undo=True)
        reject_first(shop, 2)
    archive()
    search = Page.open(admin, "/dead-letters/search", q="customer-77")
    if is_deleted:
        api.call("POST", f"/brokers/{watched_broker.pk}/inbox/discard", {"vhost": vhost, "queue": "dead", "ids": None})
    assert "Erased 3 copies" in confirm_erasure(search.follow("Erase…"))
    assert not api.call("GET", "/messages/search?q=customer-77").json()["items"]
    assert ArchivedMessage.objects.exclude(segment=None).count() == (not is_deleted)
    for job in Job.objects.filter(params__keeps_undo=True):
        replay(watched_broker, vhost, from_archive=True, undo_of=job.pk)
    assert shop.bodies("work") == [b"other"] * (2 + is_deleted)


def erase(admin, query):
    return confirm_erasure(Page.open(admin, "/dead-letters/search", q=query).follow("Erase…"))


def confirm_erasure(dialog):
    if "Erase the last copy?" in dialog.text:
        dialog = dialog.submit_query("Continue", last_copy=list(ArchivedMessage.objects.values_list("pk", flat=True)))
    return dialog.press("Erase all copies").text


def list_undo_copies(job):
    return [message for _, message in iter_undo_copies(job.pk)]


def test_messages_that_inherit_the_replay_key_are_not_attempts(watched_broker, vhost, shop, admin, archive):
    shop.dead_letter([b"batch"])
    job = replay(watched_broker, vhost, keeps_undo=True)
    ((_, properties, _),) = shop.take("work")
    properties.headers |= {"x-exception-message": "No account", "x-original-exchange": "ledger"}
    for body in (b"entry-alice", b"entry-bobby"):
        shop.channel.basic_publish("", "dead", body, properties)
    archive()
    assert "Erased 1 copy" in erase(admin, "entry-alice")
    assert [message.body for message in list_undo_copies(job)] == [b"batch"]
    assert not count_returned_originals(job.pk)
    assert ArchivedMessage.objects.exclude(segment=None).count() == 1


def test_erasing_keeps_a_twin_with_other_headers(watched_broker, vhost, shop, admin, archive):
    shop.dead_letter([b"twin"] * 2, lambda at: pika.BasicProperties(headers={"customer": ("alice", "bobby")[at]}))
    archive()
    Page.open(admin, "/dead-letters/search", q="twin")
    job = replay(watched_broker, vhost, from_archive=True, keeps_undo=True)
    shop.channel.basic_get("work", auto_ack=True)
    reject_first(shop, 1)
    archive()
    assert "Erased 2 copies" in erase(admin, "bobby")
    assert [b"alice" in message.properties for message in list_undo_copies(job)] == [True]


def test_erasing_an_edited_message_covers_its_original(watched_broker, vhost, shop, admin, archive):
    shop.dead_letter([b"customer-77"])
    (original,) = read_messages(scan_queue(watched_broker, vhost), [1])
    spec = ReplaySpec(
        vhost, "dead", select=MessageSelection(digests=(original.digest,)), is_edited=True, keeps_undo=True
    )
    edit = Edit(properties=original.raw.properties, body=b"customer-78")
    job = run_job_inline(start_replay(watched_broker, spec, "ada", attachment=Attachment(edit=edit)))
    reject_first(shop, 1)
    archive()
    assert count_returned_originals(job.pk).total() == 1
    assert "Erased 2 copies" in erase(admin, "customer-78")
    assert not list_undo_copies(job)


def test_failure_is_recognized_inside_a_sneakers_report(watched_broker, vhost, shop):
    shop.dead_letter([b"a"])
    job = replay(watched_broker, vhost, keeps_undo=True)
    ((_, properties, body),) = shop.take("work")
    report = {"num_attempts": 3, "failed_at": "2027-01-03T09:00:00Z", "properties": {"headers": properties.headers}}
    headers = {"retry_info": json.dumps(report, default=str)}
    shop.channel.basic_publish("", "dead", body, pika.BasicProperties(headers=headers))
    scan_queue(watched_broker, vhost)
    assert count_returned_originals(job.pk).total() == 1


def test_erasing_needs_the_permission_the_count_and_an_empty_queue(watched_broker, vhost, shop, api, admin):
    shop.dead_letter([b"customer-77"])
    scan_queue(watched_broker, vhost)
    (found,) = api.call("GET", "/messages/search?q=customer-77").json()["items"]
    body = {name: found[name] for name in ("vhost", "queue", "digest")}
    path = f"/brokers/{watched_broker.pk}/messages/erase"
    assert "still in dead" in api.call("POST", path, body).text
    open_replay_dialog(admin, watched_broker, vhost, "delete").submit(do="start", typed="dead")
    run_job()
    confirmed = body | {"expected_messages": 1}
    assert make_api_client(make_user("viewer", Role.VIEWER)).status(path, "POST", confirmed) == 403
    assert api.status(path, "POST", body) == 409
    assert "digest of a search result" in api.call("POST", path, confirmed | {"digest": "x"}).text
    assert api.call("POST", path, confirmed).json() == {"deleted": 1}
    assert not ArchiveSegment.objects.exists()


def test_erasing_removes_the_id_and_key_from_the_ledger(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"customer-77", b"other"], lambda number: pika.BasicProperties(message_id=f"{number}@shop.test"))
    job = replay(watched_broker, vhost, keeps_undo=True)
    assert "Erased 1 copy" in erase(admin, "customer-77")
    entries = [(line.entry.message_id, line.entry.routing_key) for line in ledger.iter_logged_messages(job.pk)]
    assert entries == [(b"", b""), (b"1@shop.test", b"order.created")]
