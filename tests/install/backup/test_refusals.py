"""Tests that a refused backup or restore explains why and changes nothing."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from django.conf import settings
from django.core.management import CommandError, call_command

from brokers.registry.models import Broker
from dashboard.install.backup import databases
from dashboard.install.backup.backup_writer import write_backup_file
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.restore import move_to_postgresql, restore_backup_from_file
from dashboard.install.checks.registry import CHECKS, Stage
from dashboard.install.checks.startup import enforce_checks
from dashboard.install.supervisor.start_checks import CannotStartError, lock_data_folder
from tests.install.backup.conftest import use_database
from tests.install.backup.filling import dump_tables
from tests.support.servers.postgres import Postgres

pytestmark = pytest.mark.slow


@pytest.fixture
def backup(filled: str, tmp_path: Path) -> Path:
    with use_database(filled):
        write_backup_file(tmp_path / "backup")
    return tmp_path / "backup"


def execute_sql(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path)) as file:
        file.execute(statement)
        file.commit()


def test_restoring_over_existing_data_requires_the_replace_option(filled: str, backup: Path) -> None:
    with use_database(filled) as here:
        Broker.objects.filter(pk=1).update(name="of today")
        before = dump_tables(here)
        with pytest.raises(BackupError, match="`--replace` to delete and replace all of it"):
            restore_backup_from_file(backup, replace=False)
        assert dump_tables(here) == before
        restore_backup_from_file(backup, replace=True)
        assert not Broker.objects.filter(name="of today").exists()
        assert Broker.objects.count() == 3


def test_restore_is_refused_while_warren_is_running(empty: str, backup: Path) -> None:
    with use_database(empty) as here:
        with closing(sqlite3.connect(empty)) as other:
            other.execute("SELECT * FROM registry_broker").fetchall()
            with pytest.raises(
                BackupError, match=r"Stop Warren first.*the database file .* is in use by another process"
            ):
                restore_backup_from_file(backup, replace=True)
        lock = lock_data_folder(settings.WARREN_DATA_DIR)
        try:
            with pytest.raises(CannotStartError, match="Warren is already running on"):
                restore_backup_from_file(backup, replace=True)
        finally:
            os.close(lock)
        assert dump_tables(here)["registry_broker"] == []


def test_moving_to_a_database_in_use_is_refused(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with use_database(filled):
        with psycopg.connect(url), pytest.raises(BackupError, match=r"Stop Warren first.*1 other connection "):
            move_to_postgresql(url, replace=False)
        move_to_postgresql(url, replace=False)
        with pytest.raises(BackupError, match="`--replace` to delete"):
            move_to_postgresql(url, replace=False)


def test_old_database_starts_only_after_a_restore(filled: str, postgres: Postgres, tmp_path: Path) -> None:
    url, checks = postgres.create_database(), [check for check in CHECKS if check.name == "move"]
    with use_database(filled):
        enforce_checks(Stage.START, checks)
        move_to_postgresql(url, replace=False)
        # The second move also copies the first one's audit entries.
        move_to_postgresql(url, replace=True)
        with pytest.raises(CannotStartError, match=f"was moved to .*{url.rpartition('/')[2]}"):
            enforce_checks(Stage.START, checks)
        write_backup_file(tmp_path / "old")
    with use_database(url):
        enforce_checks(Stage.START, checks)
    with use_database(filled):
        restore_backup_from_file(tmp_path / "old", replace=True)
        enforce_checks(Stage.START, checks)


def test_move_to_the_same_database_is_refused(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with use_database(filled):
        move_to_postgresql(url, replace=False)
    with use_database(url) as here:
        before = dump_tables(here)
        with pytest.raises(BackupError, match="Warren already uses that database"):
            move_to_postgresql(url, replace=True)
        assert dump_tables(here) == before


def test_text_too_long_for_postgresql_is_reported(filled: str, postgres: Postgres) -> None:
    """SQLite stores any length."""
    with use_database(filled):
        Broker.objects.filter(pk=2).update(name="x" * 81)
        with pytest.raises(BackupError, match=r"registry_broker, rows 1 to 3: value too long"):
            move_to_postgresql(postgres.create_database(), replace=False)


@pytest.mark.parametrize("url", ["mysql://u:p@h/d", "warren.sqlite3", "postgres://u:p@h:port/d", "postgres://u:p@[/d"])
def test_moving_to_an_invalid_database_url_is_refused(filled: str, url: str) -> None:
    with use_database(filled), pytest.raises(BackupError, match=r"Enter a PostgreSQL URL|Invalid database URL"):
        move_to_postgresql(url, replace=False)


def test_restore_rejects_backup_from_newer_version(empty: str, backup: Path) -> None:
    execute_sql(backup, "PRAGMA user_version = 2")
    with use_database(empty), pytest.raises(BackupError, match=r"newer version of Warren. Upgrade Warren first"):
        restore_backup_from_file(backup, replace=False)


def test_backup_rejects_database_from_newer_version(filled: str, tmp_path: Path) -> None:
    """A backup would omit the columns that this version doesn't know."""
    execute_sql(
        Path(filled), "INSERT INTO django_migrations (app, name, applied) VALUES ('registry', '9999_new', '2030-01-01')"
    )
    with use_database(filled), pytest.raises(BackupError, match=r"tables in .* were created by a newer version"):
        write_backup_file(tmp_path / "backup")
    assert sorted(one.name for one in tmp_path.iterdir()) == ["filled.sqlite3"]


def test_restore_rejects_files_that_are_not_backups(filled: str, empty: str, tmp_path: Path) -> None:
    (tmp_path / "text").write_text("hello")
    (tmp_path / "nothing").touch()
    with use_database(empty):
        for name in ("text", "nothing", "filled.sqlite3"):
            with pytest.raises(BackupError, match="not a complete Warren backup"):
                restore_backup_from_file(tmp_path / name, replace=False)
        for name in (str(tmp_path), str(tmp_path / "missing")):
            with pytest.raises(CommandError, match=r"restored or changed: (Is a directory|No such file)"):
                call_command("restore", name)


def test_backup_does_not_overwrite_other_files(filled: str, backup: Path) -> None:
    with use_database(filled):
        with pytest.raises(BackupError, match=r"is not a backup. Choose another file"):
            write_backup_file(Path(filled))
        write_backup_file(backup)


def test_backup_of_empty_database_is_refused(empty: str, tmp_path: Path) -> None:
    with use_database(empty), pytest.raises(BackupError, match="There is no data in"):
        write_backup_file(tmp_path / "backup")


def test_full_disk_aborts_backup_and_restore_cleanly(
    filled: str, empty: str, backup: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with use_database(empty) as here:
        before = dump_tables(here)
        with here.cursor() as cursor:
            pages = cursor.execute("PRAGMA page_count").fetchone()[0]
            cursor.execute(f"PRAGMA max_page_count = {pages + 1}")
        with pytest.raises(CommandError, match=r"Nothing was restored.*database or disk is full"):
            call_command("restore", str(backup))
        assert dump_tables(here) == before
    monkeypatch.setattr(databases, "_NEW_FILE", "PRAGMA max_page_count = 30")
    with (
        use_database(filled),
        pytest.raises(CommandError, match="The backup was not written: database or disk is full"),
    ):
        call_command("backup", str(backup))
    assert sorted(one.name for one in backup.parent.iterdir()) == ["backup", "empty.sqlite3", "filled.sqlite3"]
