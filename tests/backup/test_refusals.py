"""Where a backup can't be made or restored, a sentence says why, and everything is as before."""

from __future__ import annotations

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from cryptography.fernet import Fernet
from django.conf import settings
from django.core.management import CommandError, call_command

from brokers.alerts.models import Channel
from brokers.registry.credentials import Secrets, seal
from brokers.registry.models import Broker
from dashboard.backup import databases
from dashboard.backup.backup_writer import write_file
from dashboard.backup.contents import BackupError
from dashboard.backup.restore import move_to, restore_file
from dashboard.supervisor.start_checks import CannotStartError, lock_folder
from tests.backup.conftest import on
from tests.backup.filling import stored
from tests.support.postgres import Postgres

pytestmark = pytest.mark.slow


@pytest.fixture
def backup(filled: str, tmp_path: Path) -> Path:
    with on(filled):
        write_file(tmp_path / "backup")
    return tmp_path / "backup"


def change(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path)) as file:
        file.execute(statement)
        file.commit()


def test_a_place_with_data_in_it_is_replaced_only_when_asked(filled: str, backup: Path) -> None:
    with on(filled) as here:
        Broker.objects.filter(pk=1).update(name="of today")
        before = stored(here)
        with pytest.raises(BackupError, match="`--replace` to delete and replace all of it"):
            restore_file(backup, replace=False)
        assert stored(here) == before
        restore_file(backup, replace=True)
        assert not Broker.objects.filter(name="of today").exists()
        assert Broker.objects.count() == 3


def test_a_place_where_warren_runs(empty: str, backup: Path) -> None:
    with on(empty) as here:
        with closing(sqlite3.connect(empty)) as other:
            other.execute("SELECT * FROM registry_broker").fetchall()
            with pytest.raises(
                BackupError, match=r"Stop Warren first.*the database file .* is in use by another process"
            ):
                restore_file(backup, replace=True)
        lock = lock_folder(settings.WARREN_DATA_DIR)
        try:
            with pytest.raises(CannotStartError, match="Warren is already running on"):
                restore_file(backup, replace=True)
        finally:
            os.close(lock)
        assert stored(here)["registry_broker"] == []


def test_a_postgresql_that_others_use_or_have_used(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with on(filled):
        with psycopg.connect(url), pytest.raises(BackupError, match=r"Stop Warren first.*1 other connection "):
            move_to(url, replace=False)
        move_to(url, replace=False)
        with pytest.raises(BackupError, match="`--replace` to delete"):
            move_to(url, replace=False)


def test_moving_a_database_to_itself(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with on(filled):
        move_to(url, replace=False)
    with on(url) as here:
        before = stored(here)
        with pytest.raises(BackupError, match="Warren already uses that database"):
            move_to(url, replace=True)
        assert stored(here) == before


def test_texts_that_are_too_long_for_postgresql(filled: str, postgres: Postgres) -> None:
    """SQLite stores any length."""
    with on(filled):
        Broker.objects.filter(pk=2).update(name="x" * 81)
        with pytest.raises(BackupError, match=r"registry_broker, rows 1 to 3: value too long"):
            move_to(postgres.create_database(), replace=False)


@pytest.mark.parametrize("url", ["mysql://u:p@h/d", "warren.sqlite3", "postgres://u:p@h:port/d", "postgres://u:p@[/d"])
def test_addresses_that_are_none(filled: str, url: str) -> None:
    with on(filled), pytest.raises(BackupError, match=r"Enter a PostgreSQL URL|Invalid database URL"):
        move_to(url, replace=False)


def test_backups_of_newer_versions(empty: str, backup: Path) -> None:
    change(backup, "PRAGMA user_version = 2")
    with on(empty), pytest.raises(BackupError, match=r"newer version of Warren. Upgrade Warren first"):
        restore_file(backup, replace=False)


def test_databases_of_newer_versions(filled: str, tmp_path: Path) -> None:
    """Their columns are not known here: a backup would leave them out."""
    change(
        Path(filled), "INSERT INTO django_migrations (app, name, applied) VALUES ('registry', '9999_new', '2030-01-01')"
    )
    with on(filled), pytest.raises(BackupError, match=r"tables in .* were created by a newer version"):
        write_file(tmp_path / "backup")
    assert sorted(one.name for one in tmp_path.iterdir()) == ["filled.sqlite3"]


def test_files_that_are_no_backups(filled: str, empty: str, tmp_path: Path) -> None:
    (tmp_path / "text").write_text("hello")
    (tmp_path / "nothing").touch()
    with on(empty):
        for name in ("text", "nothing", "filled.sqlite3"):
            with pytest.raises(BackupError, match="not a complete Warren backup"):
                restore_file(tmp_path / name, replace=False)
        for name in (str(tmp_path), str(tmp_path / "missing")):
            with pytest.raises(CommandError, match=r"restored or changed: (Is a directory|No such file)"):
                call_command("restore", name)


def test_what_is_no_backup_is_not_written_over(filled: str, backup: Path) -> None:
    with on(filled):
        with pytest.raises(BackupError, match=r"is not a backup. Choose another file"):
            write_file(Path(filled))
        write_file(backup)


def test_a_place_with_nothing_in_it(empty: str, tmp_path: Path) -> None:
    with on(empty), pytest.raises(BackupError, match="There is no data in"):
        write_file(tmp_path / "backup")


def test_no_room(filled: str, empty: str, backup: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with on(empty) as here:
        with here.cursor() as cursor:
            pages = cursor.execute("PRAGMA page_count").fetchone()[0]
            cursor.execute(f"PRAGMA max_page_count = {pages + 1}")
        with pytest.raises(CommandError, match=r"Nothing was restored.*database or disk is full"):
            call_command("restore", str(backup))
        assert not any(stored(here).values())
    monkeypatch.setattr(databases, "_NEW_FILE", "PRAGMA max_page_count = 30")
    with on(filled), pytest.raises(CommandError, match="The backup was not written: database or disk is full"):
        call_command("backup", str(backup))
    assert sorted(one.name for one in backup.parent.iterdir()) == ["backup", "empty.sqlite3", "filled.sqlite3"]


def test_credentials_that_no_key_opens_are_named(filled: str, empty: str, tmp_path: Path) -> None:
    with on(filled):
        Channel.objects.all().delete()
        Broker.objects.filter(pk=1).update(sealed=seal(Secrets(password="here")), name="open")
        Broker.objects.filter(pk=2).update(sealed=seal(Secrets(), [Fernet.generate_key().decode()]), name="locked")
        Broker.objects.filter(pk=3).update(sealed=b"")
        write_file(tmp_path / "backup")
    with on(empty):
        assert restore_file(tmp_path / "backup", replace=False).locked == ["the broker locked"]
