"""Put back, Replay again and Erase now, on pages and in the API."""

import pytest

from brokers.core import clock
from brokers.jobs.models import LIVE, Job
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.doubt_decisions import start_job_for_unconfirmed_messages
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchiveSegment, FailureGroup
from brokers.messages.sending.watch.queues import count_removed_messages
from brokers.messages.store import safety_copies, storage
from brokers.messages.store.contents import read_content
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.messages.store.space import count_messages_by_queue, update_settings
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.accounts.models import AuditEntry, Role
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import replay, run_job_inline
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BODIES = [b"a", b"b", b"b"]
DELIVERIES = [Delivery(1, False, b"orders", b"key", b"\x10\x00\x02", body) for body in BODIES]


@pytest.fixture
def offline():
    """An unreachable broker with archived messages."""
    broker = make_broker()
    storage.insert_messages(broker, "/", "dead", DELIVERIES, "")
    return broker


def run_job():
    return run_job_inline(Job.objects.get(state__in=LIVE))


def open_job(client, job):
    return Page.open(client, f"/replays/{job.pk}")


def discard(api, broker, **more):
    body = {"vhost": "/", "queue": "dead", "ids": None, **more}
    return api.call("POST", f"/brokers/{broker.pk}/inbox/discard", body).json()


def test_deletion_is_put_back_once(watched_broker, vhost, shop, admin):
    shop.dead_letter(BODIES)
    dialog = open_replay_dialog(admin, watched_broker, vhost, "delete")
    assert "Originals are kept for 7 days" in dialog.text
    dialog.submit(do="start", typed="dead")
    confirmation = open_job(admin, run_job()).follow("Put back…")
    assert shop.count("dead") == 0
    assert "Messages are put back from the archived originals" in confirmation.press("Put back").text
    assert "is using the same source" in confirmation.press("Put back").text
    assert "3 put back" in open_job(admin, run_job()).text
    assert "has no originals" in confirmation.press("Put back").text
    replay(watched_broker, vhost)
    assert [(method.routing_key, body) for method, _, body in shop.take("work")] == [
        ("order.created", body) for body in BODIES
    ]


@pytest.mark.slow
def test_replay_again_sends_once_and_erase_covers_the_follow_up(watched_broker, vhost, shop, admin):
    shop.dead_letter(BODIES)
    scan = scan_queue(watched_broker, vhost)
    open_replay_dialog(admin, watched_broker, vhost).submit(do="start")
    first = run_job()
    url = open_job(admin, first).links["Replay again…"]
    mine, theirs = (Dialog(admin, url).submit() for _ in range(2))
    assert "consumers may process them twice" in mine.text
    mine.submit(do="start")
    assert "is using these messages" in open_job(admin, first).follow("Erase now…").text
    second = run_job()
    assert "has no originals" in theirs.submit(do="start").text
    assert shop.bodies("work") == BODIES * 2
    assert "keeps 3 original messages" in open_job(admin, second).text

    safety_copies.store_safety_copies(watched_broker, vhost, "dead", [(DELIVERIES[0], "")], "", second)
    erase = open_job(admin, first).follow("Erase now…")
    assert "Up to 4 messages" in erase.text
    erase.press(f"Erase the copies of job {first.pk}", typed="dead")
    erased = open_job(admin, first)
    assert "The copies were erased." in erased.text
    assert "Erase now…" not in erased.links
    assert not ArchiveSegment.objects.exists()
    scan.refresh_from_db()
    assert [one.raw.body for one in iter_messages(scan, load_index(scan), [0, 1, 2])] == [b""] * 3


@pytest.mark.slow
def test_promise_of_undo_is_not_broken_silently(watched_broker, vhost, shop, admin):
    shop.dead_letter(BODIES)
    dialog = open_replay_dialog(admin, watched_broker, vhost)
    update_settings(is_undo_enabled=False)
    dialog = dialog.submit(do="start")
    assert "Undo is disabled. Enable undo" in dialog.text
    assert not Job.objects.exists()

    update_settings(is_undo_enabled=True)
    dialog.submit().submit(do="start")
    update_settings(is_undo_enabled=False)
    paused = open_job(admin, run_job())
    assert "an administrator disabled undo" in paused.text
    assert shop.count("work") == 0
    paused.press("Resume", skip_undo="on")
    assert "kept no originals" in open_job(admin, run_job()).text
    assert shop.bodies("work") == BODIES


@pytest.mark.slow
def test_collected_queue_gets_its_copies_back_in_the_archive(watched_broker, vhost, shop, api):
    shop.dead_letter(BODIES)
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead"}
    assert "7 days" in api.call("POST", "/replays", body | {"dry_run": True}).json()["undo"]
    assert api.call("POST", "/replays", body).json()["keeps_undo"]
    first = run_job()
    rule = AutoScanRule.objects.create(broker=watched_broker, mode="collect")
    CollectedQueue.objects.create(broker=watched_broker, rule=rule, vhost=vhost, queue="dead")
    assert api.status("/replays", "POST", body | {"undo_of": first.pk, "queue": "work"}) == 409
    assert api.status("/replays", "POST", body | {"undo_of": first.pk, "first": 1}) == 201
    run_job()
    assert api.status(f"/replays/{first.pk}/put-back", "POST") == 201
    assert run_job().counts["put_back"] == 2
    assert shop.count("dead") == 0
    replay(watched_broker, vhost, from_archive=True)
    assert shop.bodies("work") == BODIES * 2


def test_archive_deletion_is_undone_without_the_broker(offline, api):
    path = f"/replays/{discard(api, offline)['replay_id']}"
    assert api.get(f"{path}/undo")["copies"] == 3
    assert not count_messages_by_queue(offline.pk)
    assert ArchiveSegment.objects.get().expires_ms == pytest.approx(clock.now_ms() + 7 * clock.DAY_MS, abs=600_000)
    assert api.status(f"{path}/put-back", "POST") == 201
    assert api.get(f"/replays/{run_job().pk}")["outcome_summary"] == "3 put back."
    assert api.status(f"{path}/put-back", "POST") == 409
    restored = [read_content(row) for row in archiving.get_archived_messages(offline, "/", "dead")]
    assert restored == [RawMessage(b"orders", b"key", b"\x10\x00\x02", body) for body in BODIES]
    found = api.get("/messages/search?q=key")["items"]
    assert [(one["state"], one["story"][-1]["kind"]) for one in found] == [("archived", "put_back")] * 3


def test_archive_deletion_names_its_group(offline, admin):
    dialog = Page.open(admin, f"/brokers/{offline.pk}/archive", vhost="/", name="dead").follow("Delete 3…")
    dialog.press("Delete archived messages", typed="dead")
    title = FailureGroup.objects.get().title
    job = Job.objects.get()
    assert job.counts["deleted"] == 3
    assert title
    assert title in open_job(admin, job).text
    assert "no longer in" not in job.detail


def test_deletion_can_skip_the_copies(offline, admin):
    dialog = Page.open(admin, f"/brokers/{offline.pk}/archive", vhost="/", name="dead").follow("Delete 3…")
    assert "for 7 days. Don’t keep the originals" in dialog.text
    dialog.press("Delete archived messages", typed="dead", skip_undo="on")
    assert not ArchiveSegment.objects.exists()


def test_erase_requires_the_permission_and_the_count(offline, api):
    path = f"/replays/{discard(api, offline)['replay_id']}"
    viewer = make_api_client(make_user("viewer", Role.VIEWER))
    assert viewer.status(f"{path}/put-back", "POST") == 403
    assert viewer.status(f"{path}/erase", "POST", {"expected_messages": 3}) == 403
    assert api.status(f"{path}/erase", "POST", {}) == 409
    assert api.status(f"{path}/erase", "POST", {"expected_messages": 2}) == 409
    assert api.call("POST", f"{path}/erase", {"expected_messages": 3}).json() == {"deleted": 3}
    assert not ArchiveSegment.objects.exists()
    assert AuditEntry.objects.filter(action="letters.erase", outcome="done").count() == 1


def test_undoing_a_deletion_keeps_the_duplicate_warning(watched_broker, vhost, shop, api):
    notes = [ArchiveNote(), ArchiveNote(doubt=Doubt.RESTORED), ArchiveNote()]
    storage.insert_messages(watched_broker, vhost, "dead", DELIVERIES, "", notes)
    deletion_id = discard(api, watched_broker, vhost=vhost)["replay_id"]
    api.call("POST", f"/replays/{deletion_id}/put-back")
    run_job()
    rows = archiving.get_archived_messages(watched_broker, vhost, "dead")
    assert [row.doubt for row in rows] == [note.doubt for note in notes]

    deletion_id = discard(api, watched_broker, vhost=vhost)["replay_id"]
    target = Target("queue", queue="work")
    job = replay(watched_broker, vhost, from_archive=True, undo_of=deletion_id, target=target)
    assert (job.counts["in_doubt"], shop.bodies("work")) == (1, [b"a", b"b"])
    run_job_inline(start_job_for_unconfirmed_messages(job, None, "", again=True))
    assert shop.bodies("work") == [b"b"]


def test_undone_deletion_keeps_each_ttl_and_is_no_arrival(offline, api):
    storage.insert_messages(offline, "/", "dead", [Delivery(1, False, b"", b"", b"\0\0", b"c")], "", ttl_ms=9000)
    api.call("POST", f"/replays/{discard(api, offline)['replay_id']}/put-back")
    run_job()
    rows = archiving.get_archived_messages(offline, "/", "dead")
    assert [row.expires_ms and row.expires_ms - row.archived_ms for row in rows] == [None, None, None, 9000]
    assert count_removed_messages(offline.pk, "/", "dead", 0) == 4
