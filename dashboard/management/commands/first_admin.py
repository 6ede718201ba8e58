"""`warren first_admin`: creates the first administrator if there are no users."""

from typing import Any

from dashboard.accounts import first_admin
from dashboard.core.config.data_folder import COMMAND
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **_options: Any) -> None:
        admin = first_admin.create_first_admin()
        if admin is None:
            self.stderr.write(f"Accounts already exist, so nothing was changed. `{COMMAND} user list` lists them.")
        elif admin.password is None:
            self.stdout.write(f"Sign in as {admin.username} with the password of WARREN_ADMIN_PASSWORD.")
        else:
            self.stdout.write(f"Sign in as {admin.username} with the password {admin.password} (shown this once).")
