"""One version runs at a time, and an upgrade of SQLite keeps a copy."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.install.separate_processes import manage

pytestmark = pytest.mark.slow


@pytest.fixture
def given(tmp_path: Path) -> dict[str, str]:
    settings = {"WARREN_DATA_DIR": str(tmp_path)}
    manage(settings, "migrate")
    return settings


def query(path: Path, sql: str) -> list[tuple[object, ...]]:
    with closing(sqlite3.connect(path)) as database, database:
        return database.execute(sql).fetchall()


def has_keys_tables(path: Path) -> bool:
    return bool(query(path, "SELECT 1 FROM django_migrations WHERE app = 'keys'"))


def test_no_process_uses_a_newer_database(given: dict[str, str], tmp_path: Path) -> None:
    row = "('alerts', '9999_later', '2030-01-01')"
    query(tmp_path / "warren.sqlite3", f"INSERT INTO django_migrations (app, name, applied) VALUES {row}")
    for command in ("prepare", "run jobs", "user list", "rotate_keys"):
        assert "A newer version of Warren has migrated" in manage(given, *command.split(), status=1)


def test_copy_is_from_before_the_first_attempt(given: dict[str, str], tmp_path: Path) -> None:
    database, copy = tmp_path / "warren.sqlite3", tmp_path / "warren.sqlite3.before-upgrade"
    manage(given, "migrate", "keys", "zero")
    query(database, "CREATE TABLE keys_requiredkey (obstacle text)")
    assert "already exists" in manage(given, "prepare", status=1)
    query(database, "DROP TABLE keys_requiredkey")

    assert str(copy) in manage(given, "prepare")
    assert (has_keys_tables(database), has_keys_tables(copy)) == (True, False)
    assert query(copy, "SELECT obstacle FROM keys_requiredkey") == []
    assert copy.stat().st_mode & 0o777 == 0o600


def test_upgrade_continues_without_room_for_a_copy(given: dict[str, str], tmp_path: Path) -> None:
    manage(given, "migrate", "keys", "zero")
    assert "There is no room" in manage(given | {"WARREN_LEAST_ROOM_MB": "1000000"}, "prepare")
    assert has_keys_tables(tmp_path / "warren.sqlite3")
    assert not list(tmp_path.glob("warren.sqlite3.*"))
