"""`warren compact_database`: rewrites the database's files, whose unused space can hold erased messages."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError
from django.db import connection

from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **_options: Any) -> None:
        with connection.cursor() as cursor:
            if connection.vendor == "postgresql":
                # A waiting VACUUM would block every other query, for example until a backup ends.
                cursor.execute("SET lock_timeout = '2s'")
                cursor.execute("VACUUM (FULL, ANALYZE) letters_archivesegment, letters_archivekey")
            else:
                cursor.execute("VACUUM")
                is_busy, *_ = cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
                if is_busy:
                    raise CommandError("Another process is reading the database. Stop Warren, and try again.")
        self.stdout.write("Compacted the database.")
