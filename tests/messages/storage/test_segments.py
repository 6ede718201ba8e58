"""Erasure, merging and missing keys."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from cryptography.fernet import Fernet
from django.db import OperationalError, connection, transaction
from django.test.utils import CaptureQueriesContext

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.errors import ArchiveFullError, MessageGoneError
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import ReplaySpec
from brokers.messages.models import ArchivedMessage, ArchiveKey, ArchiveSegment, Place, Reason
from brokers.messages.store import safety_copies, segments, space, storage, upkeep
from brokers.messages.store.contents import erase_messages, load_contents, read_content
from brokers.polling.disk import DiskSpace
from dashboard.accounts.models import Role
from dashboard.messages.actions.storage import delete_expired_messages
from dashboard.messages.queries.storage import load_storage_status
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.archive import (
    archive_bodies,
    list_segment_bodies,
    make_deliveries,
    read_body,
)
from tests.support.messages.scans import update_indexes
from tests.support.warren.pages import signed_in

ROWS = ArchivedMessage.objects.order_by("pk")


def select_like_1_1() -> list[int]:
    with connection.cursor() as cursor:
        cursor.execute("SELECT id FROM letters_inboxletter WHERE place IN ('here', 'leaving') ORDER BY id")
        return [pk for (pk,) in cursor.fetchall()]


def test_erased_content_is_gone_from_its_segment(shop):
    archive_bodies(shop, [b"a", b"b", b"c"])
    stale = ROWS.first()
    assert archiving.discard_messages(ROWS[:1]) == 1
    assert list_segment_bodies() == [b"b", b"c"]
    with pytest.raises(MessageGoneError):
        read_content(stale)
    assert archiving.discard_messages(ROWS.all()) == 2
    assert (ArchiveSegment.objects.count(), ArchiveKey.objects.count()) == (0, 0)


def test_removing_a_broker_deletes_its_segments(shop):
    archive_bodies(shop, [b"a"])
    shop.delete()
    assert not ArchiveSegment.objects.exists()


def test_a_row_loaded_before_a_merge_keeps_its_content(shop):
    for body in (b"a", b"b", b"c"):
        archive_bodies(shop, [body])
    stale = list(ROWS.all())
    upkeep.merge_small_segments()
    assert ArchiveSegment.objects.count() == 1
    assert list(map(read_body, stale)) == [b"a", b"b", b"c"]


@pytest.mark.gate
def test_100_days_of_single_arrivals_leave_no_clutter(shop, set_day):
    for day in range(0, 100, 5):
        set_day(day)
        archive_bodies(shop, [b"kept"])
        erase_messages(ROWS.filter(pk__in=archive_bodies(shop, [b"sent"])), Place.REPLAYED)
        expires_ms = clock.now_ms() + 7 * clock.DAY_MS
        segments.write_segments(
            shop.pk, "/", "dead", Reason.UNDO, make_deliveries([b"undo"]), job_id=1, expires_ms=expires_ms
        )
        upkeep.maintain_archive()
    assert list_segment_bodies() == [b"kept"] * 20 + [b"undo"] * 2
    assert ArchiveSegment.objects.filter(job_id=None).count() == 1
    assert ROWS.filter(place=Place.REPLAYED).count() == 6


@pytest.mark.gate
def test_concurrent_erasures_arrivals_and_merges_lose_and_revive_nothing(shop):
    bodies = [b"%02d" % number for number in range(60)]
    ids = archive_bodies(shop, bodies)

    def work(first: int) -> None:
        try:
            for pk in ids[first::4]:
                assert erase_messages(ROWS.filter(pk=pk), Place.REPLAYED) == 1
                archive_bodies(shop, [b"new"])
                upkeep.merge_small_segments()
                kept = load_contents(ROWS.filter(pk__in=ids[3::4]))
                assert [read_content(row).body for row in kept] == bodies[3::4]
        finally:
            connection.close()

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(work, range(3)))
    assert list_segment_bodies() == bodies[3::4] + [b"new"] * 45
    assert space.count_messages_by_queue(shop.pk).total() == 60


@pytest.mark.gate
def test_a_missing_key_is_explained_and_drops_nothing(shop, settings, set_day):
    ids = archive_bodies(shop, [b"a"], ttl_ms=0) + archive_bodies(shop, [b"b"])
    old_keys = list(settings.WARREN_SECRET_KEYS)
    settings.WARREN_SECRET_KEYS = [Fernet.generate_key().decode()]
    admin = make_user("maya", Role.ADMINISTRATOR)
    for response in (
        signed_in(admin).get(f"/archive/messages/{ids[0]}"),
        make_api_client(admin).call("GET", f"/brokers/{shop.pk}/inbox/{ids[0]}"),
    ):
        assert response.status_code == 409
        assert "Add the old key" in response.text
    set_day(1)
    archive_bodies(shop, [b"rescued"])
    upkeep.maintain_archive()
    delete_expired_messages()
    assert load_storage_status().unreadable == 2
    settings.WARREN_SECRET_KEYS += old_keys
    assert list(map(read_body, ROWS.all())) == [b"a", b"b", b"rescued"]


def test_low_disk_space_stops_archiving_but_not_safety_copies(shop, monkeypatch):
    monkeypatch.setattr(space, "get_disk_space", lambda: DiskSpace("/data", free=110 << 20, least=100 << 20))
    with pytest.raises(ArchiveFullError, match="disk is almost full"):
        space.require_archive_space()
    safety_copies.store_safety_copies(shop, "/", "dead", [(*make_deliveries([b"a"]), "")], "")
    assert list_segment_bodies() == [b"a"]


@pytest.mark.gate
def test_a_backlog_has_its_group_before_and_after_it_is_indexed(shop):
    archive_bodies(shop, [b"single"])
    last = archive_bodies(shop, [b"backlog"] * 100)[-1]
    key = ROWS.first().group_key
    assert (
        make_api_client(make_user("maya", Role.ADMINISTRATOR)).get(f"/brokers/{shop.pk}/inbox/{last}")["group"] == key
    )
    assert archiving.search_archive(ROWS.all(), group=key).count() == 101
    update_indexes()
    assert ROWS.filter(group_key=key).count() == 101


@pytest.mark.skipif(connection.vendor != "sqlite", reason="PostgreSQL plans with statistics")
def test_frequent_queries_do_not_read_the_whole_archive(shop):
    with CaptureQueriesContext(connection) as queries:
        storage.claim_messages_for_sending(archive_bodies(shop, [b"a"] * 200), None)
        storage.restore_unconfirmed_messages(shop, "/", "dead")
        archiving.get_archived_messages(shop, "/", "dead").first()
    for query in queries[-3:]:
        plan = connection.cursor().execute(f"EXPLAIN QUERY PLAN {query['sql']}").fetchone()[-1]
        assert "rowid=?" in plan or ("queue=?" in plan and "place=?" in plan)


@pytest.mark.skipif(connection.vendor != "postgresql", reason="SQLite has one writer")
def test_a_queue_without_a_key_can_be_locked(shop):
    def store() -> None:
        try:
            connection.cursor().execute("SET lock_timeout = 20")
            archive_bodies(shop, [b"a"])
        finally:
            connection.close()

    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        segments.lock_keys(shop.pk, "/", "dead")
        with pytest.raises(OperationalError, match="lock timeout"):
            pool.submit(store).result()


@pytest.mark.skipif(connection.vendor != "postgresql", reason="a setting of PostgreSQL")
@pytest.mark.parametrize(("configured", "used"), [("off", "on"), ("remote_apply", "remote_apply")])
def test_storing_waits_for_the_disk_whatever_the_server_does(shop, configured, used):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute(f"SET LOCAL synchronous_commit = {configured}")
        archive_bodies(shop, [b"a"])
        assert cursor.execute("SHOW synchronous_commit").fetchone() == (used,)


def test_expiry_waits_for_an_active_replay(shop):
    archive_bodies(shop, [b"a"], ttl_ms=0)
    start_replay(shop, ReplaySpec("/", "dead", from_archive=True), "")
    delete_expired_messages()
    assert list_segment_bodies() == [b"a"]
    Job.objects.update(state=JobState.PAUSED)
    delete_expired_messages()
    assert not list_segment_bodies()


def test_a_damaged_segment_stops_neither_merging_nor_expiry_elsewhere(shop, caplog):
    ROWS.filter(pk=archive_bodies(shop, [b"a", b"b"])[0]).update(expires_ms=0)
    ArchiveSegment.objects.update(sealed=bytes(40))
    archive_bodies(shop, [b"c"])
    for ttl_ms in (0, None, None):
        storage.insert_messages(shop, "/", "other", make_deliveries([b"d"]), "", ttl_ms=ttl_ms)
    upkeep.merge_small_segments()
    delete_expired_messages()
    assert ArchiveSegment.objects.get(key__queue="other").count == 2
    assert ROWS.filter(queue="dead", place=Place.HERE).count() == 3
    assert "are damaged" in caplog.text
