"""One version runs at a time, and an upgrade of SQLite keeps a copy."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from django.db import connection

from brokers.core.clock import DAY_MS
from dashboard.install.upgrade import delete_expired_copy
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


def has_begun_upgrade(path: Path) -> bool:
    return bool(query(path, "SELECT 1 FROM django_migrations WHERE name = '0007_drop_stored_selections'"))


def test_no_process_uses_a_newer_database(given: dict[str, str], tmp_path: Path) -> None:
    row = "('alerts', '9999_later', '2030-01-01')"
    query(tmp_path / "warren.sqlite3", f"INSERT INTO django_migrations (app, name, applied) VALUES {row}")
    for command in ("prepare", "run jobs", "user list", "rotate_keys"):
        assert "A newer version of Warren has migrated" in manage(given, *command.split(), status=1)


def prepare_until_obstacle(settings: dict[str, str], database: Path, *, makes_progress: bool) -> None:
    """The `teams` app is migrated before `keys`. The obstacle stops one of the two."""
    obstacle, columns = "INDEX obstacle", "ON teams_team (stored_selections)"
    if makes_progress:
        obstacle, columns = "TABLE keys_requiredkey", "(obstacle text)"
    query(database, f"CREATE {obstacle} {columns}")
    manage(settings, "prepare", status=1)
    query(database, f"DROP {obstacle}")
    assert has_begun_upgrade(database) == makes_progress


@pytest.fixture
def database(given: dict[str, str], tmp_path: Path) -> Path:
    manage(given, "migrate", "keys", "zero")
    manage(given, "migrate", "teams", "0006")
    for leftover in tmp_path.glob("warren.sqlite3.*"):
        leftover.unlink()
    return tmp_path / "warren.sqlite3"


def test_copy_is_from_before_the_first_attempt(given: dict[str, str], database: Path) -> None:
    prepare_until_obstacle(given, database, makes_progress=True)
    copy = database.with_name("warren.sqlite3.before-upgrade")
    assert str(copy) in manage(given, "prepare")
    assert not has_begun_upgrade(copy)
    assert copy.stat().st_mode & 0o777 == 0o600
    assert list(database.parent.glob("warren.sqlite3.*")) == [copy]


def test_copy_has_what_the_old_version_stored_after_a_failed_attempt(given: dict[str, str], database: Path) -> None:
    prepare_until_obstacle(given, database, makes_progress=False)
    query(database, "CREATE TABLE later AS SELECT 1")
    manage(given, "prepare")
    assert query(database.with_name("warren.sqlite3.before-upgrade"), "SELECT * FROM later") == [(1,)]


def test_upgrade_without_room_never_copies_a_half_migrated_database(given: dict[str, str], database: Path) -> None:
    prepare_until_obstacle(given | {"WARREN_LEAST_ROOM_MB": "1000000"}, database, makes_progress=True)
    assert "A rollback needs your backup" in manage(given, "prepare")
    assert not list(database.parent.glob("warren.sqlite3.*"))


def test_copy_of_a_finished_upgrade_is_not_reused(given: dict[str, str], database: Path) -> None:
    """The previous upgrade was killed after its last migration."""
    [(applied,)] = query(database, "SELECT count(*) FROM django_migrations")
    database.with_name("warren.sqlite3.upgrading-range").write_text(f"100 {applied}")
    database.with_name("warren.sqlite3.upgrading").write_text("stale")
    manage(given, "prepare")
    assert not has_begun_upgrade(database.with_name("warren.sqlite3.before-upgrade"))


def test_copy_is_deleted_after_30_days(tmp_path: Path, clock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(connection.settings_dict, "NAME", tmp_path / "warren.sqlite3")
    names = [f"warren.sqlite3{end}" for end in ("", ".replaced-1", ".upgrading", ".before-upgrade")]
    for name in names:
        (tmp_path / name).touch()
    for days, kept in ((29, names), (2, names[:-1]), (1, names[:-1])):
        clock.advance(days * DAY_MS / 1000)
        delete_expired_copy()
        assert [name for name in names if (tmp_path / name).exists()] == kept


def test_helm_hook_never_migrates(given: dict[str, str], database: Path) -> None:
    assert "keys are valid" in manage(given, "prepare", "--skip-migration")
    assert not has_begun_upgrade(database)
