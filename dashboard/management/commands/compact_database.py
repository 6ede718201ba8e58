"""`warren compact_database`: rewrites the database's files, whose unused space can hold erased messages."""

from pathlib import Path
from typing import Any

from django.core.management.base import CommandError
from django.db import connection

from brokers.polling.disk import get_disk_space
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **_options: Any) -> None:
        with connection.cursor() as cursor:
            if connection.vendor == "postgresql":
                # A waiting VACUUM would block every other query, for example until a backup ends.
                cursor.execute("SET lock_timeout = '2s'")
                try:
                    cursor.execute("VACUUM (FULL, ANALYZE) letters_archivesegment, letters_archivekey")
                finally:
                    # Behind PgBouncer, other clients get this connection.
                    cursor.execute("RESET lock_timeout")
            else:
                _require_disk_space()
                cursor.execute("VACUUM")
                is_busy, *_ = cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
                if is_busy:
                    raise CommandError("Another process is reading the database. Stop Warren, and try again.")
        self.stdout.write("Compacted the database.")


def _require_disk_space() -> None:
    """A full disk would stop the running Warren from archiving."""
    disk = get_disk_space()
    used = Path(connection.settings_dict["NAME"]).stat().st_size - disk.reusable
    if disk.free is not None and disk.free - disk.least < 2 * used:
        raise CommandError("Compacting requires free disk space of twice the database's size.")
