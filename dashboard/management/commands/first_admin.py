"""`manage.py first_admin`: make the first administrator, if there is nobody yet."""

from __future__ import annotations

from typing import Any

from dashboard.accounts import first_admin
from dashboard.data_folder import COMMAND
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import on_prepared_tables


class Command(WarrenCommand):
    """Prints the name and, where it was made up, the password, this one time."""

    help = (
        "Create the first administrator and print the password once. Set WARREN_ADMIN_PASSWORD to choose the password."
    )

    @on_prepared_tables()
    def handle(self, *_args: Any, **_options: Any) -> None:
        admin = first_admin.ensure()
        if admin is None:
            self.stderr.write(f"Accounts already exist, so nothing was changed. `{COMMAND} user list` lists them.")
        elif admin.password is None:
            self.stdout.write(f"Sign in as {admin.username} with the password of WARREN_ADMIN_PASSWORD.")
        else:
            self.stdout.write(f"Sign in as {admin.username} with the password {admin.password} (shown this once).")
