"""Backups, restores and moves of the encrypted archive."""

from pathlib import Path

import pytest
from django.core.management import CommandError

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.jobs.models import Job
from brokers.messages.follow.collecting.schedule import list_available_queues
from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import Attachment, save_attachment
from brokers.messages.ledger.spec import DeleteSpec, Edit, parse_replay_spec
from brokers.messages.ledger.watch_state import Watch, serialize_watch
from brokers.messages.models import ArchivedMessage, ArchiveKey, ArchiveSegment, LedgerBatch, Place, Reason
from brokers.messages.sending.undo.eviction import UndoSpace
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.segments import delete_segments, get_segments, write_segments
from brokers.messages.store.space import load_settings, update_settings
from brokers.messages.store.undo_copies import count_dropped_copies, list_jobs_with_unanswered_copies
from brokers.messages.store.upkeep import merge_small_segments
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from dashboard.accounts.audit import get_command_line_actor
from dashboard.cluster.actions.brokers import preview_removal, remove_broker
from dashboard.common.confirmations.contract import Consent
from dashboard.messages.actions.auto_scans import load_rule, save_rule
from dashboard.messages.actions.erase import erase_job_copies
from dashboard.messages.actions.erase_message import MessageErasure
from dashboard.messages.actions.storage import delete_expired_messages
from tests.install.backup.commands import execute, run
from tests.install.backup.conftest import on_both_engines, use_database
from tests.install.backup.stored import read_stored, store, store_each_kind, store_undo
from tests.install.backup.test_rebuild import UPGRADE, overwrite_table
from tests.messages.storage.test_planted_text import is_in_database_files
from tests.support.builders import make_broker

pytestmark = pytest.mark.slow


@pytest.fixture
def shop(database: None) -> Broker:
    return make_broker("shop", password="secret")


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    return tmp_path / "backup"


@on_both_engines
def test_restore_merges_two_archives_whose_ids_all_collide(shop, backup, empty_file, tmp_path) -> None:
    (tmp_path / "other").write_bytes(empty_file.read_bytes())
    with use_database(str(tmp_path / "other")):
        store_each_kind(make_broker("other"), "theirs")
        make_broker("unrelated")
        theirs = read_stored()
        run("backup", backup)
    store_each_kind(shop, "ours")
    job = store_undo(shop, "elsewhere", "moved", target={"broker_id": make_broker("target").pk})
    LedgerBatch.objects.create(job=Job.objects.get(title="ours job"), number=0, written_ms=1)
    expected = sorted(theirs + read_stored())
    for _ in range(2):
        assert "Undo copies kept: 2." in run("restore", backup, "--replace")
        assert read_stored() == expected
    assert LedgerBatch.objects.get().job.title == "ours job"
    assert not Broker.objects.filter(pk=Job.objects.get(title=job.title).params["target"]["broker_id"]).exists()
    store_each_kind(Broker.objects.get(name="shop"), "later")
    assert len(read_stored()) == len(expected) + 3


@on_both_engines
@pytest.mark.parametrize("upgrade", [(), UPGRADE], ids=["in place", "rebuilt"])
def test_restore_splits_a_merged_segment_and_keeps_the_longer_retention(shop, backup, upgrade) -> None:
    update_settings(retention_days=1)
    store_each_kind(shop, "old")
    run("backup", backup)
    update_settings(retention_days=30)
    store_each_kind(shop, "new")
    merge_small_segments()
    assert ArchiveSegment.objects.get(job_id=None).count == 4
    before = read_stored()
    ArchivedMessage.objects.filter(place=Place.HERE).update(place=Place.LEAVING)
    execute(*upgrade)
    run("restore", backup, "--replace")
    assert read_stored() == before
    assert load_settings().retention_days == 30


@on_both_engines
def test_erased_and_used_copies_do_not_return(shop, backup) -> None:
    ids = store(shop, "erased later", "stays")
    erased = store_undo(shop, "erased", "secret")
    store_undo(shop, "replayed again", "secret", undo_of=erased.pk)
    ArchivedMessage.objects.filter(pk__in=store(shop, "secret", place=Place.COPY)).update(job=erased)
    used = store_undo(shop, "used", "put back")
    run("backup", backup)
    deletion = store_undo(shop, "deletion", "erased later")
    erase_messages(ArchivedMessage.objects.filter(pk=ids[0]), Place.DISCARDED, job=deletion)
    store_undo(shop, "put back", undo_of=used.pk)
    for job in (erased, deletion):
        erase_job_copies(get_command_line_actor(), job, Consent(expected_messages=3))
    delete_segments(ArchiveSegment.objects.filter(job_id=used.pk))
    for _ in range(2):
        run("restore", backup, "--replace")
        assert read_stored() == [("shop", "here", "stays")]


def test_the_database_that_used_more_copies_has_the_right_ones(shop, backup, empty_file, tmp_path) -> None:
    used = store_undo(shop, "used", "put back")
    paused = store_undo(shop, "put back", undo_of=used.pk)
    run("backup", backup)
    LedgerBatch.objects.create(job=paused, number=0, written_ms=1)
    delete_segments(ArchiveSegment.objects.all())
    run("backup", tmp_path / "newer")
    run("restore", backup, "--replace")
    assert not read_stored()
    (tmp_path / "standby").write_bytes(empty_file.read_bytes())
    with use_database(str(tmp_path / "standby")):
        run("restore", backup)
        run("restore", tmp_path / "newer", "--replace")
        assert not read_stored()


@on_both_engines
def test_unanswered_copies_survive_a_restore(shop, backup) -> None:
    store_undo(shop, "in the backup", "first")
    ArchiveSegment.objects.update(expires_ms=None)
    run("backup", backup)
    store_undo(shop, "later", "second")
    ArchiveSegment.objects.update(expires_ms=None)
    run("restore", backup, "--replace")
    jobs = Job.objects.filter(pk__in=list_jobs_with_unanswered_copies())
    assert sorted(job.title for job in jobs) == ["in the backup", "later"]


@on_both_engines
def test_restore_keeps_the_newer_copies_of_a_job_that_dropped_some(shop, backup) -> None:
    job = store_undo(shop, "replay", "acked 1", "acked 2")
    run("backup", backup)
    Job.objects.update(progress=serialize_watch(Watch(acked=2)))
    ArchiveSegment.objects.update(required_acks=2)
    update_settings(undo_limit_bytes=1)
    UndoSpace().evict(1)
    write_segments(shop.pk, "/", "dead", Reason.UNDO, [RawMessage(b"", b"", b"", b"not acked")], job_id=job.pk)
    run("restore", backup, "--replace")
    assert read_stored() == [("shop", "replay", "not acked")]
    assert count_dropped_copies(job.pk) == 2


def test_restore_does_not_enable_undo(shop, backup) -> None:
    run("backup", backup)
    update_settings(is_undo_enabled=False)
    run("restore", backup, "--replace")
    assert not load_settings().is_undo_enabled


def test_used_copies_return_if_their_new_place_is_damaged(shop, backup) -> None:
    used = store_undo(shop, "used", "put back")
    run("backup", backup)
    store_undo(shop, "put back", undo_of=used.pk)
    delete_segments(ArchiveSegment.objects.all())
    store(shop, "put back")
    overwrite_table("letters_archivesegment")
    run("restore", backup, "--replace", "--ignore-damage", "--expected-messages", 1)
    assert read_stored() == [("shop", "used", "put back")]


@on_both_engines
def test_erase_now_covers_the_safety_copies_that_a_restore_kept(shop, backup) -> None:
    run("backup", backup)
    job = store_undo(shop, "replay", "secret")
    ArchivedMessage.objects.filter(pk__in=store(shop, "secret", place=Place.COPY)).update(job=job)
    run("restore", backup, "--replace")
    erase_job_copies(get_command_line_actor(), Job.objects.get(), Consent(expected_messages=2))
    assert not read_stored()


def test_overdue_messages_stay_for_a_week_after_a_restore(shop, backup, monkeypatch) -> None:
    update_settings(retention_days=30)
    ArchivedMessage.objects.filter(pk__in=store(shop, "past the TTL")).update(expires_ms=1)
    ArchivedMessage.objects.filter(pk__in=store(shop, "past the retention")).update(archived_ms=1)
    run("backup", backup)
    output = run("restore", backup, "--replace")
    delete_expired_messages()
    assert len(read_stored()) == 2
    assert "past their TTL or the retention: 2." in output
    later_s = clock.now_s() + 8 * 86_400
    monkeypatch.setattr(clock, "now_s", lambda: later_s)
    delete_expired_messages()
    assert not read_stored()


def test_restore_never_starts_collecting(shop, backup, empty_file, tmp_path) -> None:
    rule = AutoScanRule.objects.create(broker=shop, mode="collect")
    for queue in ("still", "stopped"):
        CollectedQueue.objects.create(broker=shop, rule=rule, vhost="/", queue=queue)
    Job.objects.create(kind="collect", broker=shop, params={"automatic": 1}, created_ms=1)
    run("backup", backup)
    CollectedQueue.objects.filter(queue="stopped").update(queue="newer")
    assert "again:\n  newer (shop, vhost /)\n  stopped (shop, vhost /)" in run("restore", backup, "--replace")
    assert CollectedQueue.objects.get().queue == "still"
    (tmp_path / "drill").write_bytes(empty_file.read_bytes())
    with use_database(str(tmp_path / "drill")):
        assert "still (shop, vhost /)" in run("restore", backup)
        assert not CollectedQueue.objects.exists()
        assert not Job.objects.exists()


def test_move_keeps_the_messages_and_keeps_collecting(shop, postgres) -> None:
    store_each_kind(shop, "moved")
    rule = AutoScanRule.objects.create(broker=shop, mode="collect")
    CollectedQueue.objects.create(broker=shop, rule=rule, vhost="/", queue="dead", database_id=read_database_id())
    before = read_stored()
    url = postgres.create_database()
    run("move-to", url)
    with use_database(url):
        assert read_stored() == before
        assert list_available_queues(shop.pk)


@on_both_engines
def test_backup_has_no_message_text(shop, backup) -> None:
    store_each_kind(shop, "planted")
    ArchivedMessage.objects.update(digest=b"digest")
    Job.objects.update(title="Replay")
    before = read_stored()
    run("backup", backup)
    assert b"planted" not in backup.read_bytes()
    run("restore", backup, "--replace")
    assert read_stored() == before


@pytest.mark.parametrize("table", ["letters_archivesegment", "letters_archivekey"])
def test_ignoring_damage_needs_the_count(shop, backup, table: str) -> None:
    store(shop, "backed up")
    run("backup", backup)
    store_each_kind(shop, "lost")
    overwrite_table(table)
    with pytest.raises(CommandError, match="--expected-messages 4"):
        run("restore", backup, "--replace", "--ignore-damage")
    run("restore", backup, "--replace", "--ignore-damage", "--expected-messages", 4)
    assert read_stored() == [("shop", "here", "backed up")]


def test_undo_copies_outlive_a_damaged_job_table(shop, backup) -> None:
    run("backup", backup)
    store_undo(shop, "lost job", "kept")
    overwrite_table("jobs_job")
    run("restore", backup, "--replace")
    assert read_stored() == [("shop", "Recovered undo copies from dead", "kept")]
    assert parse_replay_spec(Job.objects.get().params) == DeleteSpec("/", "dead", keeps_undo=True)


def test_damaged_database_with_an_older_schema_keeps_its_messages(shop, backup) -> None:
    run("backup", backup)
    store(shop, "old")
    run("migrate", "teams", "0006")
    overwrite_table("series_snapshot")
    run("restore", backup, "--replace")
    assert read_stored() == [("shop", "here", "old")]


@on_both_engines
def test_compacting_removes_erased_segments_from_the_files(shop) -> None:
    store(shop, "kept")
    ArchiveSegment.objects.create(
        key=ArchiveKey.objects.get(), sealed=b"plantedremains", stored_bytes=0, count=0, content_bytes=0
    ).delete()
    assert is_in_database_files("plantedremains")
    assert run("compact_database") == "Compacted the database."
    assert not is_in_database_files("plantedremains")
    assert read_stored() == [("shop", "here", "kept")]


def test_compacting_never_fills_the_disk(shop, settings) -> None:
    settings.WARREN_LEAST_ROOM_MB = 10**9
    with pytest.raises(CommandError, match="requires free disk space"):
        run("compact_database")


@on_both_engines
def test_follow_rule_is_found_if_postgresql_has_reordered_its_keys(shop) -> None:
    rule = AutoScanRule.objects.create(broker=shop, stored_selection={"exclude": ["ab"], "include": ["a*"]})
    selection = NameSelection(("a*",), ("ab",))
    save_rule(get_command_line_actor(), load_rule(shop, "*", selection))
    assert [(one.pk, one.selection) for one in AutoScanRule.objects.all()] == [(rule.pk, selection)]


@on_both_engines
def test_removing_a_broker_counts_and_deletes_every_kind(shop) -> None:
    store_each_kind(make_broker("other"), "other")
    others = read_stored()
    store_each_kind(shop, "removed")
    assert preview_removal(get_command_line_actor(), shop).known_message_count == 3
    remove_broker(get_command_line_actor(), shop, Consent(expected_messages=3))
    assert read_stored() == others
    assert set(ArchiveKey.objects.values_list("broker__name", flat=True)) == {"other"}


@on_both_engines
def test_a_backup_with_damage_saves_the_rest_and_keeps_the_intact_one(shop, backup) -> None:
    store_each_kind(shop, "old")
    run("backup", backup)
    intact = backup.read_bytes()
    old = list(ArchiveSegment.objects.values_list("pk", flat=True))
    store(shop, "new")
    expected = read_stored()
    ArchiveSegment.objects.filter(pk__in=old).update(sealed=b"cut")
    for _ in range(2):
        with pytest.raises(CommandError, match=r"3 damaged messages.*backup\.intact-"):
            run("backup", backup)
    (kept,) = backup.parent.glob("backup.*")
    assert kept.read_bytes() == intact != backup.read_bytes()
    assert ArchiveSegment.objects.filter(is_damaged=True).count() == 3
    # The damaged backup must not undo the repair.
    for file in (kept, backup):
        run("restore", file, "--replace")
        assert read_stored() == expected
    assert "Verified" in run("backup", backup)


def test_a_restore_does_not_bring_back_an_erased_message(shop, backup) -> None:
    store(shop, "secret", "other")
    digest = bytes(ArchivedMessage.objects.earliest("pk").digest)
    job = store_undo(shop, "replay", "secret", "other")
    ledger.log_message_batch(job.pk, 0, [ledger.Entry(digest, b"", b"", 6, False, None)], b"\1")
    run("backup", backup)
    waiting = [ArchivedMessage.objects.earliest("pk").pk]
    MessageErasure(get_command_line_actor(), shop, "/", "dead", digest.hex(), waiting).run(Consent(expected_messages=2))
    run("restore", backup, "--replace")
    assert read_stored() == [("shop", "here", "other"), ("shop", "replay", "other")]


def test_a_restore_does_not_bring_back_an_erased_edit(shop, backup) -> None:
    store(shop, "secret")
    digest = bytes(ArchivedMessage.objects.get().digest)
    job = store_undo(shop, "replay", "other", is_edited=True)
    save_attachment(job, Attachment(edit=Edit(b"\0\0", b"edited secret")))
    ledger.log_message_batch(job.pk, 0, [ledger.Entry(digest, b"", b"", 6, False, None)], b"\1")
    run("backup", backup)
    waiting = [ArchivedMessage.objects.earliest("pk").pk]
    MessageErasure(get_command_line_actor(), shop, "/", "dead", digest.hex(), waiting).run(Consent(expected_messages=2))
    run("restore", backup, "--replace")
    assert not get_segments(Reason.EDIT).exists()


def test_a_restore_repairs_damaged_undo_copies_and_leaves_out_the_used_ones(shop, backup) -> None:
    job = store_undo(shop, "replay", *["used"] * 250, "damaged")
    run("backup", backup)
    store_undo(shop, "put back", undo_of=job.pk)
    delete_segments(ArchiveSegment.objects.filter(count=250))
    ArchiveSegment.objects.update(sealed=bytes(40))
    run("restore", backup, "--replace")
    assert read_stored() == [("shop", "replay", "damaged")]
