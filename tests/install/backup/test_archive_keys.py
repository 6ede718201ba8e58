"""No change of keys deletes a stored message without a confirmation that counts it."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest
from django.core.management import CommandError
from django.db import connection

from brokers.messages.models import ArchivedMessage, ArchiveKey, Scan
from brokers.registry.credentials import get_fernet
from brokers.registry.models import Broker
from dashboard.install import key_rotation
from dashboard.install.backup.databases import switch_default_database
from dashboard.install.checks.key_check import check_key_matches_database
from tests.install.backup.commands import dump_database, make_key, run
from tests.install.backup.conftest import on_both_engines, use_database
from tests.install.backup.stored import read_stored, store, store_each_kind
from tests.support.builders import make_broker

pytestmark = [pytest.mark.slow, on_both_engines]
OLD = make_key()
NEW = make_key()


@pytest.fixture(autouse=True)
def shop(database: None, settings: Any) -> Broker:
    settings.WARREN_SECRET_KEYS = [OLD]
    shop = make_broker("shop", password="secret")
    store_each_kind(shop, "old")
    return shop


def test_interrupted_rotation_loses_nothing_and_changes_the_data_keys(shop, settings, monkeypatch) -> None:
    store(make_broker("other"), "second key")
    before = read_stored()
    leaked = {get_fernet().decrypt(bytes(row.sealed_key)) for row in [*ArchiveKey.objects.all(), *Scan.objects.all()]}
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    with monkeypatch.context() as patch:
        patch.setattr(key_rotation, "get_fernet", [get_fernet()].pop)
        with pytest.raises(IndexError):
            run("rotate_keys")
    assert read_stored() == before
    settings.WARREN_SECRET_KEYS = [NEW]
    assert "the stored messages of other" in check_key_matches_database().detail
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    run("rotate_keys")
    settings.WARREN_SECRET_KEYS = [NEW]
    assert read_stored() == before
    key = ArchivedMessage.objects.get(pk__in=store(shop, "new")).segment.key
    assert leaked.isdisjoint(get_fernet().decrypt(bytes(row.sealed_key)) for row in [key, *Scan.objects.all()])


def test_rotation_and_backup_while_archiving(shop, settings, tmp_path: Path) -> None:
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    stop = Event()

    def archive(database: dict[str, Any]) -> int:
        count = 0
        with switch_default_database(database):
            while not stop.wait(0.02):
                count += len(store(shop, str(count)))
        return count

    with ThreadPoolExecutor(1) as pool:
        archived = pool.submit(archive, connection.settings_dict)
        try:
            run("rotate_keys")
            run("backup", tmp_path / "backup")
        finally:
            stop.set()
    settings.WARREN_SECRET_KEYS = [NEW]
    before = read_stored()
    assert len(before) == 3 + archived.result()
    assert "Kept" in run("restore", tmp_path / "backup", "--replace")
    assert read_stored() == before
    with use_database(str(tmp_path / "backup")):
        assert set(read_stored()) < set(before)


def test_discarding_needs_the_exact_count_and_a_backup_undoes_it(shop, settings, tmp_path: Path) -> None:
    run("backup", tmp_path / "backup")
    old = read_stored()
    settings.WARREN_SECRET_KEYS = [NEW]
    store(shop, "readable")
    before = dump_database()
    for options in ([], ["--expected-messages", 2], ["--expected-messages", 4]):
        with pytest.raises(CommandError, match=r"(?s)undo copies from dead \(shop, vhost /\): 1.*-messages 3`"):
            run("rotate_keys", "--discard-unreadable", *options)
        assert dump_database() == before
    assert "Discarded safety copies from dead" in run("rotate_keys", "--discard-unreadable", "--expected-messages", 3)
    assert read_stored() == [("shop", "here", "readable")]
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    run("restore", tmp_path / "backup", "--replace")
    assert read_stored() == sorted([*old, ("shop", "here", "readable")])


def test_unreadable_backup_does_not_replace_readable_messages(settings, tmp_path: Path) -> None:
    run("backup", tmp_path / "backup")
    before = read_stored()
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    run("rotate_keys")
    settings.WARREN_SECRET_KEYS = [NEW]
    run("restore", tmp_path / "backup", "--replace", "--discard-unreadable")
    assert read_stored() == before


def test_restore_counts_only_the_messages_without_a_readable_copy(shop, settings, tmp_path: Path) -> None:
    run("backup", tmp_path / "backup")
    old = read_stored()
    settings.WARREN_SECRET_KEYS = [NEW, OLD]
    run("rotate_keys")
    store_each_kind(shop, "new")
    settings.WARREN_SECRET_KEYS = [OLD]
    before = dump_database()
    with pytest.raises(CommandError, match="No key decrypts the stored messages"):
        run("restore", tmp_path / "backup", "--replace")
    with pytest.raises(CommandError, match="permanently delete 3 stored messages"):
        run("restore", tmp_path / "backup", "--replace", "--discard-unreadable")
    assert dump_database() == before
    run("restore", tmp_path / "backup", "--replace", "--discard-unreadable", "--expected-messages", 3)
    assert read_stored() == old
