"""Tests that every table survives backup and restore between SQLite and PostgreSQL."""

import io
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from brokers.alerts.models import Alert, Notification, Recipient
from brokers.core.clock import now_ms
from brokers.jobs.models import Job, JobState
from brokers.messages.models import ArchivedMessage
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry
from dashboard.install.backup import rows
from dashboard.install.backup.backup_writer import write_backup_file, write_backup_stream
from dashboard.install.backup.databases import build_read_only_sqlite_settings, open_temporary_connection
from dashboard.install.backup.restore import move_to_postgresql, restore_backup_from_file, restore_backup_from_stream
from tests.alerts.rows import make_recipient
from tests.install.backup.conftest import use_database
from tests.install.backup.filling import dump_tables
from tests.support.servers.postgres import Postgres

pytestmark = pytest.mark.gate

Rows = dict[str, list[Any]]


def without_new_entries(found: Rows, before: Rows) -> Rows:
    """Drop the audit log entries that were added after `before`."""
    trail = "accounts_auditentry"
    return {**found, trail: found[trail][: len(before[trail])]}


def without_jobs(found: Rows) -> Rows:
    """Drop the tables that a restore modifies."""
    changed = {
        "jobs_job",
        "alerts_notification",
        "alerts_alert",
        "auto_scans_collectedqueue",
        ArchivedMessage._meta.db_table,
    }
    return {table: there for table, there in found.items() if table not in changed}


def test_a_backup_has_every_row_of_every_table(filled: str, tmp_path: Path) -> None:
    with use_database(filled) as here:
        before = dump_tables(here)
        assert all(before.values()), "some table has no rows to carry"
        counts = write_backup_file(tmp_path / "backup").counts
    assert counts == {table: len(found) for table, found in before.items()}
    with open_temporary_connection("file", build_read_only_sqlite_settings(tmp_path / "backup")) as file:
        assert dump_tables(file) == before
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600
    assert sorted(one.name for one in tmp_path.iterdir()) == ["backup", "filled.sqlite3"]


def test_backup_restores_into_sqlite_through_a_pipe(filled: str, empty: str) -> None:
    pipe = io.BytesIO()
    with use_database(filled) as here:
        before = dump_tables(here)
        write_backup_stream(pipe)
    pipe.seek(0)
    with use_database(empty) as here:
        restore_backup_from_stream(pipe, replace=False)
        after = dump_tables(here)
        assert without_jobs(without_new_entries(after, before)) == without_jobs(before)
        assert AuditEntry.objects.order_by("id").last().action == "backup.restore"
        # The connection settings are restored.
        with here.cursor() as cursor:
            assert cursor.execute("PRAGMA journal_mode").fetchone() == ("wal",)


@pytest.mark.slow
def test_data_round_trips_through_postgresql(filled: str, empty: str, tmp_path: Path, postgres: Postgres) -> None:
    url = postgres.create_database()
    with use_database(filled) as here:
        counts = move_to_postgresql(url, replace=False).counts
        # Only the old database records that the move has finished.
        AuditEntry.objects.get(intent__finished=True).delete()
        before = dump_tables(here)
    assert counts == {table: len(found) for table, found in before.items()}
    with use_database(url) as there:
        after = dump_tables(there)
        assert {**after, "accounts_auditentry": []} == {**before, "accounts_auditentry": []}
        # New IDs continue after the copied rows.
        highest = Broker.objects.order_by("id").last().pk
        assert Broker.objects.create(name="new").pk == highest + 1
        write_backup_file(tmp_path / "backup")
        after = dump_tables(there)
    with use_database(empty) as here:
        restore_backup_from_file(tmp_path / "backup", replace=False)
        assert without_jobs(without_new_entries(dump_tables(here), after)) == without_jobs(after)


def test_restore_pauses_unfinished_jobs(filled: str, empty: str, tmp_path: Path) -> None:
    with use_database(filled):
        Job.objects.filter(pk=2).update(state=JobState.RUNNING, claim="worker", claimed_until_ms=2**50)
        Job.objects.filter(pk=3).update(state=JobState.DONE, detail="All sent.")
        write_backup_file(tmp_path / "backup")
    with use_database(empty):
        assert restore_backup_from_file(tmp_path / "backup", replace=False).paused == 2
        found = list(Job.objects.order_by("id").values_list("state", "claim", "claimed_until_ms"))
        assert found[:2] == [(JobState.PAUSED, "", 0)] * 2
        assert Job.objects.get(pk=3).detail == "All sent."
        assert "check what is left" in Job.objects.get(pk=1).detail


def test_firing_alerts_are_resent_after_a_restore(filled: str, empty: str, tmp_path: Path) -> None:
    hours_ago = now_ms() - 3 * 3_600_000
    with use_database(filled):
        Notification.objects.update(outcome=Notification.Outcome.DUE, created_ms=hours_ago, next_try_ms=hours_ago)
        Notification.objects.filter(pk=1).update(created_ms=now_ms())
        Alert.objects.update(state="ended")
        Recipient.objects.all().delete()
        for alert in Alert.objects.all():
            make_recipient(alert, Notification.objects.get(pk=2))
        Alert.objects.filter(pk=1).update(state="firing")
        write_backup_file(tmp_path / "backup")
    with use_database(empty):
        restore_backup_from_file(tmp_path / "backup", replace=False)
        due = Notification.objects.filter(outcome=Notification.Outcome.DUE)
        assert list(due.values_list("pk", flat=True)) == [1]
        assert list(Alert.objects.filter(recipients__sent_ms=None).values_list("pk", flat=True)) == [1]


@pytest.mark.slow
def test_characters_unsupported_by_postgresql_are_replaced(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with use_database(filled):
        Broker.objects.filter(pk=1).update(name="a\0b", away={"why\0": ["half \ud83d"]})
        move_to_postgresql(url, replace=False)
    with use_database(url):
        moved = Broker.objects.get(pk=1)
        assert (moved.name, moved.away) == ("a\ufffdb", {"why\ufffd": ["half ?"]})


def test_backup_is_consistent_during_concurrent_writes(
    filled: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_table, written = rows._copy_table, []

    def copy_and_write(model: Any, *others: Any) -> int:
        with closing(sqlite3.connect(filled, timeout=0, isolation_level=None)) as other:
            other.execute("UPDATE accounts_rightsepoch SET value = value + 1")
            other.execute("DELETE FROM series_snapshot")
        written.append(model)
        return copy_table(model, *others)

    monkeypatch.setattr(rows, "_copy_table", copy_and_write)
    with use_database(filled) as here:
        before = dump_tables(here)
        write_backup_file(tmp_path / "backup")
        assert dump_tables(here)["series_snapshot"] == []
    assert len(written) == len(before)
    with open_temporary_connection("file", build_read_only_sqlite_settings(tmp_path / "backup")) as file:
        assert dump_tables(file) == before
