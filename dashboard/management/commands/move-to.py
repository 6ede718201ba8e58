"""`manage.py move-to postgres://…`: everything that is stored into a PostgreSQL database, to go on there."""
# ruff: noqa: N999 - the command is named as people type it

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandParser

from dashboard.backup.command_output import command_errors, describe_kept, row_counts
from dashboard.backup.restore import move_to
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    """What is here stays as it is."""

    help = "Copy all data, including history, to a PostgreSQL database. Stop Warren first."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("url", help="such as postgres://user:password@host/name")
        parser.add_argument(
            "--replace",
            action="store_true",
            help="delete Warren's existing data in the target database, except archived messages",
        )

    def handle(self, *_args: Any, **options: Any) -> None:
        """Copy it, and say how many rows of each table went across and what to set."""
        with command_errors("Nothing was moved"):
            moved = move_to(options["url"], replace=options["replace"])
        self.stdout.write(f"Copied:\n{row_counts(moved.counts)}")
        if moved.kept.count:
            self.stdout.write(describe_kept(moved.kept))
        self.stdout.write(
            "Set WARREN_DATABASE_URL to the new URL and start Warren with the same keys (the same WARREN_DATA_DIR or "
            "WARREN_SECRET_KEYS). Don't start Warren on the old database again: polls and replays would run twice."
        )
