"""`warren decrypt_archive`: prepares the archive for a rollback to Warren 1.1."""

from __future__ import annotations

from typing import Any

from dashboard.install.archive_decryption import decrypt_archive
from dashboard.install.backup.command_output import convert_to_command_error
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **options: Any) -> None:
        with convert_to_command_error("Don't roll back yet. The archive is not fully decrypted"):
            outcome = decrypt_archive(options["expected_messages"])
        self.stdout.write(
            f"{outcome}\nNow install Warren 1.1, and run `restore --replace` with the backup from before the upgrade. "
            "If you start this version instead, it encrypts the archive again."
        )
