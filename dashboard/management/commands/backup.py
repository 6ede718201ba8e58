"""`manage.py backup FILE`: everything that Warren stores in one file, while it runs."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError, CommandParser

from dashboard.backup.backup_writer import write_file, write_stream
from dashboard.backup.command_output import command_errors, row_counts
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    """FILE is `-` for stdout."""

    help = (
        "Back up users, brokers, history, rules, archived messages and the audit log to a file. Warren can keep "
        "running. Encryption keys are not included: store them separately (see docs/backup.md)."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("file", help="the file to write, or - for standard output; overwrites an existing backup")

    def handle(self, *_args: Any, **options: Any) -> None:
        """Write it, and say how many rows of each table it has."""
        with command_errors("The backup was not written"):
            if options["file"] == "-":
                if sys.stdout.isatty():
                    raise CommandError("Backups are binary. Specify a file, or redirect standard output to one.")
                counts = write_stream(sys.stdout.buffer)
            else:
                counts = write_file(Path(options["file"]))
        self.say(f"Backed up:\n{row_counts(counts)}")
