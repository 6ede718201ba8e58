"""`warren backup FILE`: backs up all data to one file, even while Warren is running."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError
from django.db import Error, connection

from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs.periodic import backup_results
from brokers.jobs.periodic.models import BackupResult
from brokers.jobs.periodic.parts import describe_error
from brokers.messages.store.segments import read_intact_segment
from dashboard.core.config.keys.fingerprints import describe_keys
from dashboard.install.backup.backup_writer import BackupOutcome, write_backup_file, write_backup_stream
from dashboard.install.backup.command_output import convert_to_command_error, format_row_counts
from dashboard.install.schema import list_unapplied_migrations
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["file"] == "-" and sys.stdout.isatty():
            raise CommandError("Backups are binary. Specify a file, or redirect standard output to one.")
        with self._record_result(), convert_to_command_error("The backup was not written"):
            if options["file"] == "-":
                done = write_backup_stream(sys.stdout.buffer)
            else:
                done = write_backup_file(Path(options["file"]))
            self.write_note_to_stderr(f"Backed up:\n{format_row_counts(done.counts)}")
            if done.damage:
                self._open_problems(done)
                raise CommandError(_describe_damage(done))
        if done.usage.unreadable:
            note = f"Warning: restoring needs a key that is not in the key list. {done.usage.describe_unreadable()}"
        elif done.usage.keys:
            note = f"Verified. Restoring needs {describe_keys(done.usage.keys)}. Keep the keys as long as the backup."
        else:
            note = "Verified. The backup has no encrypted secrets, so restoring needs no key."
        self.write_note_to_stderr(note)

    def _open_problems(self, done: BackupOutcome) -> None:
        """A read records the damage, if the database has it too. A backup before an upgrade runs on the old schema."""
        try:
            for segment_id in () if list_unapplied_migrations() else done.damage:
                read_intact_segment(segment_id)
        except Error as failure:
            self.write_note_to_stderr(f"Could not record the damage as a problem. {describe_error(failure)}")

    @contextmanager
    def _record_result(self) -> Iterator[None]:
        """Let a running Warren report a failure, because the output of a scheduled backup is rarely read."""
        try:
            yield
        except Exception as error:
            self._store(str(error) if isinstance(error, CommandError) else describe_error(error))
            raise
        self._store("")

    def _store(self, error: str) -> None:
        try:
            # A backup before an upgrade runs on the old schema.
            if BackupResult._meta.db_table not in connection.introspection.table_names():  # noqa: SLF001 - public API
                return
            if error:
                # A path can contain bytes that aren't UTF-8.
                backup_results.record_backup_failure(
                    backup_results.WARREN_DATA, error.encode(errors="replace").decode()
                )
            else:
                backup_results.record_backup_success(backup_results.WARREN_DATA)
        except Error as failure:
            self.write_note_to_stderr(f"Could not record the result for Settings › Brokers. {describe_error(failure)}")


def _describe_damage(done: BackupOutcome) -> str:
    count = format_count_with_noun(sum(done.damage.values()), "damaged message")
    kept = f"Earlier backups are kept: {', '.join(map(str, done.intact_paths))}."
    return (
        f"The backup has {count} that can't be decrypted. Everything else was saved. "
        f"{kept if done.intact_paths else 'Keep your earlier backups.'} Check the database's disk."
    )
