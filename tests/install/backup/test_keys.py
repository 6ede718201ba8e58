"""The key check, key rotation, and backups that need another key."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from allauth.mfa.models import Authenticator
from cryptography.fernet import Fernet
from django.core.management import CommandError
from django.db.models import F
from django.test import override_settings

from brokers.core import clock
from brokers.messages.models import Reason
from brokers.messages.store.segments import delete_segments, get_segments
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry
from dashboard.core.config.keys import processes
from dashboard.core.config.keys.fingerprints import compute_fingerprint
from dashboard.core.config.keys.models import ProcessKeys, RequiredKey
from dashboard.core.config.keys.registry import ENCRYPTED_FIELDS, read_key_usage
from dashboard.install import key_rotation as rotation
from dashboard.install.checks.key_check import check_encryption_keys, check_key_matches_database
from dashboard.install.schema import list_unapplied_migrations
from tests.install.backup.commands import dump_database, make_key, run, store_secrets
from tests.install.backup.conftest import on_both_engines
from tests.releases.sample.encrypted import read_encrypted_values, write_stored_messages
from tests.support.servers.postgres import Postgres

OLD, NEW = make_key(), make_key()


@pytest.fixture(autouse=True)
def start(database: None, settings: Any) -> Any:
    """A function that sets the key list, and returns the reason why a process would refuse to start."""

    def check(*keys: str) -> str:
        settings.WARREN_SECRET_KEYS = list(keys)
        finding = check_key_matches_database()
        return finding.detail if finding.remedy else ""

    settings.WARREN_SECRET_KEYS = [OLD]
    return check


@contextmanager
def another_process(*keys: str) -> Iterator[None]:
    ProcessKeys.objects.create(
        process="process 7 on web-1", fingerprints=[*map(compute_fingerprint, keys)], seen_ms=clock.now_ms()
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(clock, "sleep", lambda _: ProcessKeys.objects.update(seen_ms=F("seen_ms") + 1))
        yield
    ProcessKeys.objects.all().delete()


def test_generated_key_is_refused_even_before_the_first_secret(start: Any) -> None:
    assert not start(OLD)
    assert compute_fingerprint(OLD) in start(NEW)
    assert not start(OLD)


def test_upgraded_database_does_not_adopt_a_wrong_key(start: Any) -> None:
    store_secrets()
    assert "the credentials of shop" in start(NEW)
    assert not RequiredKey.objects.exists()
    assert not start(NEW, OLD)
    assert compute_fingerprint(OLD) in start(NEW)


def test_leftovers_of_a_key_lost_before_the_upgrade_only_warn(start: Any, caplog: pytest.LogCaptureFixture) -> None:
    store_secrets()
    # Before the upgrade, peeked messages were not in the store.
    delete_segments(get_segments(Reason.PEEKED))
    Broker.objects.update(sealed=Fernet(NEW).encrypt(b"{}"))
    assert "No key decrypts the credentials of shop" in start(OLD)
    assert not start(NEW)
    assert "definitions backups of shop" in caplog.text
    assert "--discard-unreadable" in check_encryption_keys().remedy


def test_new_key_can_be_withdrawn_until_it_encrypts_something(start: Any) -> None:
    store_secrets()
    assert not start(NEW, OLD)
    assert not start(OLD)
    assert not start(NEW, OLD)
    store_secrets()
    assert start(OLD)


def test_rolling_rotation_works_and_no_step_can_be_skipped(start: Any) -> None:
    store_secrets()
    before = read_encrypted_values()
    with another_process(OLD):
        assert "which Warren's process 7 on web-1 doesn't have" in start(NEW, OLD)
        with pytest.raises(CommandError, match="web-1 doesn't have"):
            run("definitions", "export", "shop")
        assert not start(OLD, NEW)
        assert run("rotate_keys").startswith("Nothing was rotated")
    with another_process(OLD, NEW):
        assert not start(NEW, OLD)
        with pytest.raises(CommandError, match="web-1 still encrypts with"):
            run("rotate_keys")
    with another_process(NEW, OLD):
        assert "web-1 encrypts with" in start(OLD)
        assert start(NEW)
        assert not start(NEW, OLD)
        assert "as long as you keep the old backups" in run("rotate_keys")
        assert not start(NEW)
    assert read_encrypted_values() == before


def test_killed_process_does_not_block_a_new_key(start: Any) -> None:
    seen_ms = clock.now_ms() - processes._EXPIRY_MS + 100
    ProcessKeys.objects.create(process="killed", fingerprints=[compute_fingerprint(OLD)], seen_ms=seen_ms)
    assert not start(NEW, OLD)


def test_interrupted_rotation_needs_both_keys(start: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    store_secrets()
    start(NEW, OLD)
    monkeypatch.setattr(rotation, "ENCRYPTED_FIELDS", ENCRYPTED_FIELDS[:3])
    with pytest.raises(CommandError, match="during the rotation"):
        run("rotate_keys")
    assert start(NEW)
    assert start(OLD)


def test_lost_key_is_discarded_only_on_request(start: Any) -> None:
    user = store_secrets()
    write_stored_messages(Broker.objects.get())
    start(OLD)
    assert start(NEW)
    assert "the stored messages of shop" in check_encryption_keys().detail
    unreadable = " ".join(read_key_usage().unreadable)
    assert all(field.label.format("") in unreadable for field in ENCRYPTED_FIELDS)
    before = dump_database()
    with pytest.raises(CommandError, match="--discard-unreadable"):
        run("rotate_keys")
    assert dump_database() == before
    output = run("rotate_keys", "--discard-unreadable", "--expected-messages", 3)
    # The store has one line each for its archived message, its undo copy and its edit.
    assert output.count("Discarded") == len(ENCRYPTED_FIELDS) + 2
    assert not start(NEW)
    assert f"Discarded the credentials of {user.username}" in AuditEntry.objects.latest("id").detail
    assert Authenticator.objects.filter(user=user, type="totp").exists(), "the password alone must not sign in"


@pytest.mark.slow
@on_both_engines
def test_backup_from_before_a_rotation_needs_the_old_key(start: Any, tmp_path: Path) -> None:
    store_secrets()
    secrets, backup = read_encrypted_values(), tmp_path / "backup"
    assert f"Restoring needs key {compute_fingerprint(OLD)}" in run("backup", backup)
    start(NEW, OLD)
    run("rotate_keys")
    start(NEW)
    before = dump_database()
    with pytest.raises(CommandError, match=f"The backup needs key {compute_fingerprint(OLD)}"):
        run("restore", backup, "--replace")
    assert dump_database() == before
    start(NEW, OLD)
    assert "Run `rotate_keys` before you remove" in run("restore", backup, "--replace")
    assert [[*rows.values()] for rows in read_encrypted_values().values()] == [
        [*rows.values()] for rows in secrets.values()
    ]
    assert start(NEW)
    assert "Discarded the credentials" in run("restore", backup, "--replace", "--discard-unreadable")
    assert not start(NEW)
    assert not read_key_usage().unreadable


@pytest.mark.slow
@on_both_engines
def test_restore_refuses_if_the_kept_data_needs_another_key(start: Any, tmp_path: Path) -> None:
    store_secrets()
    run("backup", tmp_path / "backup")
    start(NEW, OLD)
    store_secrets()
    start(OLD)
    with pytest.raises(CommandError, match="was not replaced"):
        run("backup", tmp_path / "backup")
    before = dump_database()
    with pytest.raises(CommandError, match="No key decrypts undo data"):
        run("restore", tmp_path / "backup", "--replace")
    assert dump_database() == before
    assert Broker.objects.create(name="new").pk == 3, "a refused restore must not set sequences back"


@pytest.mark.slow
def test_wrong_key_stops_a_move_but_not_a_backup(start: Any, tmp_path: Path, postgres: Postgres) -> None:
    store_secrets()
    start(NEW)
    with pytest.raises(CommandError, match="No key decrypts"):
        run("move-to", postgres.create_database())
    run("backup", tmp_path / "backup")
    output = run("backup", tmp_path / "backup")
    assert "Warning: restoring needs a key" in output
    assert "Verified" not in output
    start(OLD)
    run("restore", tmp_path / "backup", "--replace")


@pytest.mark.slow
def test_upgrade_with_a_wrong_key_is_refused_before_it_migrates(start: Any) -> None:
    store_secrets()
    run("migrate", "keys", "zero")
    with override_settings(WARREN_SECRET_KEYS=[NEW]):
        with pytest.raises(SystemExit, match="1"):
            run("prepare")
        assert list_unapplied_migrations() == ["keys.0001_initial"]
        run("rotate_keys", "--discard-unreadable")
    assert not start(NEW)
    assert compute_fingerprint(NEW) in check_encryption_keys().detail
