"""The Archive page lists everything that Warren stores, and replays only what is waiting."""

import datetime as dt
import re

import pytest

from brokers.core import clock
from brokers.jobs.models import LIVE, Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.attachment import Attachment, save_attachment
from brokers.messages.ledger.spec import DeleteSpec, Edit, Target
from brokers.messages.models import ArchiveSegment
from brokers.messages.reading.delivery_limit import interrupted_reads
from brokers.messages.store import storage
from brokers.messages.store.notes import ArchiveNote
from brokers.messages.store.space import count_messages_by_queue, update_settings
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.messages.queries.archive_rows import ArchiveListing
from tests.messages.pages.test_archive_page import build_url
from tests.messages.pages.test_safety_copies import keep_copies
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import Shop, enqueue_replay, replay, run_job_inline
from tests.support.messages.scans import scan_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

MESSAGE = Delivery(1, False, b"orders", b"key", b"\0\0", b"body")


def list_orders(shop: Shop) -> list[int]:
    """Consume the target queue."""
    return [int(re.search(rb"\d+", body)[0]) for body in shop.bodies("work")]


def store_every_kind(broker: Broker, vhost: str) -> Job:
    """Of the 9 orders, send 0 and 1, delete 2, archive 3 to 6, and leave 7 and 8 in RabbitMQ."""
    sent = replay(broker, vhost, target=Target("own_queue"), first=2, keeps_undo=True)
    replay(broker, vhost, kind=DeleteSpec, first=1, keeps_undo=True)
    archiving.archive_messages(broker, vhost, "dead", 4, "ada")
    keep_copies(broker, vhost, sent)
    scan_queue(broker, vhost)
    return sent


def test_replaying_all_leaves_out_the_copies_of_sent_messages(here: Broker, vhost: str, shop: Shop) -> None:
    sent = store_every_kind(here, vhost)
    assert list_orders(shop) == [0, 1]
    admin = signed_in(make_user("root", Role.ADMINISTRATOR))
    archive = Page.open(admin, "/archive")
    assert "4 messages from 1 queue are waiting for a replay" in archive.text
    for row in (
        "4 messages Archived by a user. Until replayed or deleted",
        "2 messages No proof of delivery.",
        "1 message Deleted. Kept for undo.",
        f"2 messages Already sent. Kept for undo. View job {sent.pk}",
        "2 messages Copied by peeks",
    ):
        assert row in archive.text
    assert count_messages_by_queue(here.pk) == {(vhost, "dead"): 4}
    groups = Page.open(admin, build_url(here, vhost))
    assert sum(here.scans.get(kind="archive").groups.values_list("count", flat=True)) == 4

    from_groups = next(url for url in groups.links.values() if "/replay?" in url and "group=" not in url)
    assert Dialog(admin, from_groups).submit().button == "Replay 4 messages"
    Dialog(admin, archive.links["Replay dead"]).submit().submit(do="start")
    run_job_inline(Job.objects.get(kind="replay", state__in=LIVE))
    assert list_orders(shop) == [3, 4, 5, 6]

    # Now every row is a copy. Not even a job without a limit sends one.
    assert "Replay dead" not in Page.open(admin, "/archive").links
    replay(here, vhost, from_archive=True, target=Target("queue", queue="work"))
    assert list_orders(shop) == []
    assert shop.count("dead") == 2


def test_rows_and_their_links_follow_the_grants(here: Broker, vhost: str, shop: Shop) -> None:
    sent = store_every_kind(here, vhost)
    save_attachment(sent, Attachment(edit=Edit(b"", b"edited")))
    viewer = Page.open(signed_in(make_user("viewer", (Role.VIEWER, here, vhost))), "/archive")
    assert viewer.text.count(" Until ") == 6
    assert not {"dead", "Replay dead", "Allow replay…", "Put back…"} & set(viewer.links)
    stranger = signed_in(make_user("stranger", (Role.ADMINISTRATOR, here, "another")))
    assert "The archive is empty" in Page.open(stranger, "/archive").text
    admin = signed_in(make_user("root", Role.ADMINISTRATOR))
    for elsewhere in ("/archive?vhost=another", f"/brokers/{make_broker('other').pk}/archive"):
        assert "The archive is empty" in Page.open(admin, elsewhere).text
    assert "Put back 1 message?" in Page.open(admin, "/archive").follow("Put back…").text


def test_row_shows_each_reason_and_the_first_expiry() -> None:
    broker = make_broker()
    rights = load_rights(make_user("root", Role.ADMINISTRATOR))

    def read_row():
        (row,) = ArchiveListing(rights, None, "").waiting
        days = row.expires_at and round((row.expires_at - clock.now()) / dt.timedelta(days=1))
        return dict(row.reasons), days, row.kept_until

    storage.insert_messages(broker, "/", "dead", [MESSAGE] * 2, "", ttl_ms=5 * clock.DAY_MS)
    assert read_row() == ({"Moved here by following the queue.": 2}, 5, "")
    storage.insert_messages(broker, "/", "dead", [MESSAGE], "", [ArchiveNote(interrupted_reads.RESCUED)])
    reasons, days, kept_until = read_row()
    assert reasons["Saved by Warren, because RabbitMQ would have dropped the messages."] == 1
    assert (days, kept_until) == (5, "replayed or deleted")
    update_settings(retention_days=3)
    assert read_row()[1:] == (3, "")
    ArchiveSegment.objects.update(is_damaged=True)
    reasons, days, _ = read_row()
    assert (list(reasons.values()), days) == ([3], None)
    (damaged,) = ArchiveListing(rights, None, "").waiting
    assert (damaged.readable_count, damaged.replay_url) == (0, "")


def test_edit_is_listed_until_it_is_sent() -> None:
    job = enqueue_replay(make_broker(), "/")
    save_attachment(job, Attachment(edit=Edit(b"", b"edited")))
    page = Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), "/archive")
    assert f"Edited for a replay that has no confirm yet. View job {job.pk} Until sent or erased" in page.text
