"""Restores over a database that is damaged or from a newer version."""

from pathlib import Path

import pytest
from django.core.management import CommandError
from django.db import connection

from brokers.messages.models import ArchivedMessage
from dashboard.accounts.models import AuditEntry
from dashboard.install.backup.rebuild import find_reason_to_rebuild
from tests.install.backup.commands import (
    create_token,
    dump_database,
    execute,
    is_accepted,
    make_key,
    run,
    store_secrets,
)
from tests.install.backup.conftest import on_both_engines, use_database

pytestmark = pytest.mark.slow
UPGRADE = (
    "INSERT INTO django_migrations (app, name, applied) VALUES ('accounts', '9999_new', '2030-01-01')",
    "INSERT INTO django_migrations (app, name, applied) VALUES ('future', '0001_initial', '2030-01-01')",
    "ALTER TABLE accounts_apitoken ADD COLUMN color integer NOT NULL DEFAULT 0",
    "CREATE TABLE future_badge (user_id bigint REFERENCES accounts_user (id))",
    "INSERT INTO future_badge VALUES (1)",
)


@pytest.fixture
def tokens(database: None, tmp_path: Path) -> list[str]:
    """A valid token, and one that was revoked after the backup."""
    tokens = [create_token("root"), create_token("root")]
    store_secrets()
    run("backup", tmp_path / "backup")
    run("token", "revoke", tokens[1])
    return tokens


def overwrite_table(name: str) -> None:
    with connection.cursor() as cursor:
        (page,) = cursor.execute("SELECT rootpage FROM sqlite_master WHERE name = %s", [name]).fetchone() or (1,)
    connection.close()
    with Path(connection.settings_dict["NAME"]).open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(b"\xff" * 4096)


@on_both_engines
def test_rolling_back_an_upgrade_keeps_revocations(tokens: list[str], tmp_path: Path, settings) -> None:
    old, new = settings.WARREN_SECRET_KEYS, [make_key(), *settings.WARREN_SECRET_KEYS]
    settings.WARREN_SECRET_KEYS = new
    store_secrets()
    execute(*UPGRADE)
    before = dump_database()
    with pytest.raises(CommandError, match=r"from a newer version of Warren\. Use `--replace`"):
        run("restore", tmp_path / "backup")
    settings.WARREN_SECRET_KEYS = old
    with pytest.raises(CommandError, match="No key decrypts undo data"):
        run("restore", tmp_path / "backup", "--replace")
    assert dump_database() == before
    settings.WARREN_SECRET_KEYS = new
    run("restore", tmp_path / "backup", "--replace")
    assert [*map(is_accepted, [*tokens, create_token("root")])] == [True, False, True]
    assert AuditEntry.objects.filter(action="user.api_token.revoke").exists()
    assert not find_reason_to_rebuild()
    assert "No migrations to apply" in run("migrate")
    execute(*UPGRADE)  # The upgrade can be tried again.


def test_rolling_back_an_upgrade_keeps_archived_messages(filled: str, tmp_path: Path) -> None:
    with use_database(filled):
        run("backup", tmp_path / "backup")
        ArchivedMessage.objects.update(archived_ms=7)
        execute(*UPGRADE)
        run("restore", tmp_path / "backup", "--replace")
        assert ArchivedMessage.objects.filter(archived_ms=7).count() == 3


def test_damaged_history_needs_no_flag(tokens: list[str], tmp_path: Path) -> None:
    overwrite_table("series_snapshot")
    assert "The replaced database is now" in run("restore", tmp_path / "backup", "--replace")
    assert [*map(is_accepted, tokens)] == [True, False]
    assert not find_reason_to_rebuild()


@pytest.mark.parametrize(
    ("table", "revived"), [("accounts_auditentry", False), ("accounts_apitoken", True), ("sqlite_master", True)]
)
def test_unreadable_revocations_need_a_flag(tokens: list[str], tmp_path: Path, table: str, revived: bool) -> None:
    overwrite_table(table)
    with pytest.raises(CommandError, match="Add `--ignore-damage`"):
        run("restore", tmp_path / "backup", "--replace")
    output = run("restore", tmp_path / "backup", "--replace", "--ignore-damage")
    assert [*map(is_accepted, tokens)] == [True, revived]
    assert (tokens[1][:12] in output.partition("Access that returns")[2]) == revived


@on_both_engines
def test_dropped_table_is_created_again(tokens: list[str], tmp_path: Path) -> None:
    execute("DROP TABLE accounts_grant")
    with pytest.raises(CommandError, match=r"Can't read these tables .*: accounts_grant"):
        run("restore", tmp_path / "backup", "--replace")
    run("restore", tmp_path / "backup", "--replace", "--ignore-damage")
    assert [*map(is_accepted, tokens)] == [True, False]
    assert "root: administrator" in run("user", "list")


@pytest.mark.parametrize("database", ["postgresql"], indirect=True)
def test_rollback_destroys_no_table_or_view_of_the_user(tokens: list[str], tmp_path: Path) -> None:
    execute(*UPGRADE, "CREATE TABLE accounts_copy AS SELECT * FROM accounts_user")
    execute("CREATE VIEW report AS SELECT id FROM accounts_auditentry")
    with pytest.raises(CommandError, match="would drop these views: report"):
        run("restore", tmp_path / "backup", "--replace")
    execute("DROP VIEW report")
    schema = run("restore", tmp_path / "backup", "--replace").partition("in the schema ")[2].partition(".")[0]
    with connection.cursor() as cursor:
        cursor.execute(f"TABLE {schema}.accounts_copy")
        assert len(cursor.fetchall()) == 2
