"""`warren move-to postgres://…`: copies all data to a PostgreSQL database."""
# ruff: noqa: N999 - the command is named as people type it

from typing import Any

from dashboard.install.backup.command_output import convert_to_command_error, describe_replacement
from dashboard.install.backup.restore import move_to_postgresql
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **options: Any) -> None:
        with convert_to_command_error("Nothing was moved"):
            moved = move_to_postgresql(options["url"], replace=options["replace"])
        self.stdout.write(f"Copied:\n{describe_replacement(moved, list_returned=moved.access.knows_revocations)}")
        self.stdout.write(
            "Set WARREN_DATABASE_URL to the new URL and start Warren with the same keys (the same WARREN_DATA_DIR or "
            "WARREN_SECRET_KEYS)."
        )
