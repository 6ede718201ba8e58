"""Rewrites the database's files after the conversion, because their unused space can still hold unencrypted content."""

from __future__ import annotations

from typing import Final

from django.db import connection

from brokers.jobs.models import Job, JobState
from brokers.messages.archive.space import load_settings, update_settings
from brokers.messages.errors import MessagesError
from brokers.messages.models import Compaction
from brokers.polling.disk import get_disk_space

# A rewrite blocks other writers. Up to this size, it takes a few seconds.
AUTOMATIC_BYTES: Final = 256 << 20
_LOCK_TIMEOUT_MS: Final = 2000
_POSTGRESQL_TABLES: Final = "letters_inboxletter, jobs_jobattachment"


def compact_if_due() -> None:
    """Compact a small database while no user's job is running. Leave a large one to an administrator."""
    if load_settings().compaction != Compaction.DUE:
        return
    if not all(job.is_automatic for job in Job.objects.filter(state=JobState.RUNNING)) or not _empty_sqlite_log():
        return
    # An attempt that fails must not block the database again every minute.
    update_settings(compaction=Compaction.MANUAL)
    if _measure_bytes() <= AUTOMATIC_BYTES and _has_disk_space():
        compact_database()


def compact_database() -> None:
    """Rewrite SQLite's file, or PostgreSQL's tables with message content. Raises MessagesError or DatabaseError."""
    if not _has_disk_space():
        raise MessagesError("Compacting requires free disk space of twice the database's size.")
    with connection.cursor() as cursor:
        if connection.vendor == "sqlite":
            cursor.execute("VACUUM")
        else:
            # A waiting VACUUM would block every other query, for example until a backup ends.
            cursor.execute(f"SET lock_timeout = {_LOCK_TIMEOUT_MS}")
            try:
                # The planner's statistics contain sample values.
                cursor.execute(f"VACUUM (FULL, ANALYZE) {_POSTGRESQL_TABLES}")
            finally:
                cursor.execute("RESET lock_timeout")
    if not _empty_sqlite_log():
        raise MessagesError("Another process is reading the database. Run `warren compact_database` later.")
    update_settings(compaction=Compaction.DONE)


def _has_disk_space() -> bool:
    disk = get_disk_space()
    return disk.free is None or disk.free - disk.least > 2 * _measure_bytes()


def _measure_bytes() -> int:
    with connection.cursor() as cursor:
        if connection.vendor == "sqlite":
            cursor.execute(
                "SELECT (page_count - freelist_count) * page_size "
                "FROM pragma_page_count(), pragma_freelist_count(), pragma_page_size()"
            )
        else:
            cursor.execute("SELECT pg_relation_size('letters_inboxletter')")
        return int(cursor.fetchone()[0])


def _empty_sqlite_log() -> bool:
    """Truncate the write-ahead log. Return False if a reader still needs it."""
    if connection.vendor != "sqlite":
        return True
    with connection.cursor() as cursor:
        timeout_ms = cursor.execute("PRAGMA busy_timeout").fetchone()[0]
        cursor.execute(f"PRAGMA busy_timeout = {_LOCK_TIMEOUT_MS}")
        try:
            return not cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]
        finally:
            cursor.execute(f"PRAGMA busy_timeout = {timeout_ms}")
