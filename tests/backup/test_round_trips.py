"""Whatever is stored comes back, in every table, from either kind of database into either."""

from __future__ import annotations

import io
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from brokers.alerts.models import Alert, Notification
from brokers.jobs.models import Job, JobState
from brokers.leases import now_ms
from brokers.messages.models import InboxLetter
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry
from dashboard.backup import rows
from dashboard.backup.backup_writer import write_file, write_stream
from dashboard.backup.databases import connected, read_only
from dashboard.backup.restore import move_to, restore_file, restore_stream
from tests.backup.conftest import on
from tests.backup.filling import stored
from tests.support.postgres import Postgres

Rows = dict[str, list[Any]]


def without_new_entries(found: Rows, before: Rows) -> Rows:
    """Take away what was written into the audit trail since."""
    trail = "accounts_auditentry"
    return {**found, trail: found[trail][: len(before[trail])]}


def without_jobs(found: Rows) -> Rows:
    """Leave out the tables of which restoring changes something: see below."""
    changed = {"jobs_job", "alerts_notification", "alerts_alert", InboxLetter._meta.db_table}
    return {table: there for table, there in found.items() if table not in changed}


def test_a_backup_has_every_row_of_every_table(filled: str, tmp_path: Path) -> None:
    with on(filled) as here:
        before = stored(here)
        assert all(before.values()), "some table has no rows to carry"
        counts = write_file(tmp_path / "backup")
    assert counts == {table: len(found) for table, found in before.items()}
    with connected("file", read_only(tmp_path / "backup")) as file:
        assert stored(file) == before
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600
    assert sorted(one.name for one in tmp_path.iterdir()) == ["backup", "filled.sqlite3"]


def test_it_is_restored_into_sqlite_through_a_pipe(filled: str, empty: str) -> None:
    pipe = io.BytesIO()
    with on(filled) as here:
        before = stored(here)
        write_stream(pipe)
    pipe.seek(0)
    with on(empty) as here:
        restore_stream(pipe, replace=False)
        after = stored(here)
        assert without_jobs(without_new_entries(after, before)) == without_jobs(before)
        assert AuditEntry.objects.order_by("id").last().action == "backup.restore"
        # Connections are again as Warren wants them.
        with here.cursor() as cursor:
            assert cursor.execute("PRAGMA journal_mode").fetchone() == ("wal",)


def test_postgresql_and_back(filled: str, empty: str, tmp_path: Path, postgres: Postgres) -> None:
    url = postgres.create_database()
    with on(filled) as here:
        counts = move_to(url, replace=False).counts
        before = stored(here)
    assert counts == {table: len(found) for table, found in before.items()}
    with on(url) as there:
        after = stored(there)
        assert {**after, "accounts_auditentry": []} == {**before, "accounts_auditentry": []}
        # New rows get numbers behind those that came.
        highest = Broker.objects.order_by("id").last().pk
        assert Broker.objects.create(name="new").pk == highest + 1
        write_file(tmp_path / "backup")
        after = stored(there)
    with on(empty) as here:
        restore_file(tmp_path / "backup", replace=False)
        assert without_jobs(without_new_entries(stored(here), after)) == without_jobs(after)


def test_jobs_that_were_under_way_wait_for_a_person(filled: str, empty: str, tmp_path: Path) -> None:
    with on(filled):
        Job.objects.filter(pk=2).update(state=JobState.RUNNING, claim="worker", claimed_until_ms=2**50)
        Job.objects.filter(pk=3).update(state=JobState.DONE, sentence="All sent.")
        write_file(tmp_path / "backup")
    with on(empty):
        assert restore_file(tmp_path / "backup", replace=False).paused == 2
        found = list(Job.objects.order_by("id").values_list("state", "claim", "claimed_until_ms"))
        assert found[:2] == [(JobState.PAUSED, "", 0)] * 2
        assert Job.objects.get(pk=3).sentence == "All sent."
        assert "check what is left" in Job.objects.get(pk=1).sentence


def test_old_news_is_told_anew_where_it_is_still_true_and_else_not_at_all(
    filled: str, empty: str, tmp_path: Path
) -> None:
    hours_ago = now_ms() - 3 * 3_600_000
    with on(filled):
        Notification.objects.update(outcome=Notification.Outcome.DUE, created_ms=hours_ago, next_try_ms=hours_ago)
        Notification.objects.filter(pk=1).update(created_ms=now_ms())
        Alert.objects.update(state="ended", told_ms=hours_ago)
        Alert.objects.filter(pk=1).update(state="firing")
        write_file(tmp_path / "backup")
    with on(empty):
        restore_file(tmp_path / "backup", replace=False)
        due = Notification.objects.filter(outcome=Notification.Outcome.DUE)
        assert list(due.values_list("pk", flat=True)) == [1]
        assert list(Alert.objects.filter(told_ms=None).values_list("pk", flat=True)) == [1]


def test_texts_that_postgresql_cannot_store_lose_one_character(filled: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with on(filled):
        Broker.objects.filter(pk=1).update(name="a\0b", away={"why\0": ["half \ud83d"]})
        move_to(url, replace=False)
    with on(url):
        moved = Broker.objects.get(pk=1)
        assert (moved.name, moved.away) == ("a\ufffdb", {"why\ufffd": ["half ?"]})


def test_others_go_on_writing_during_a_backup(filled: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And what they write belongs to the next backup, in tables too that are read later."""
    copy_table, written = rows._copy_table, []

    def copy_and_write(model: Any, *others: Any) -> int:
        with closing(sqlite3.connect(filled, timeout=0, isolation_level=None)) as other:
            other.execute("UPDATE accounts_rightsepoch SET value = value + 1")
            other.execute("DELETE FROM series_snapshot")
        written.append(model)
        return copy_table(model, *others)

    monkeypatch.setattr(rows, "_copy_table", copy_and_write)
    with on(filled) as here:
        before = stored(here)
        write_file(tmp_path / "backup")
        assert stored(here)["series_snapshot"] == []
    assert len(written) == len(before)
    with connected("file", read_only(tmp_path / "backup")) as file:
        assert stored(file) == before
