"""`warren decrypt_archive`: prepares the archive for a rollback to Warren 1.1."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandParser

from dashboard.install.archive_decryption import decrypt_archive
from dashboard.install.backup.command_output import convert_to_command_error
from dashboard.install.message_loss import add_confirmation_option
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    help = "Store archived messages unencrypted, so that Warren 1.1 can read them after a rollback. Stop Warren first."

    def add_arguments(self, parser: CommandParser) -> None:
        add_confirmation_option(parser)

    def handle(self, *_args: Any, **options: Any) -> None:
        with convert_to_command_error("Don't roll back yet. The archive is not fully decrypted"):
            outcome = decrypt_archive(options["expected_messages"])
        self.stdout.write(
            f"{outcome}\nNow install Warren 1.1, and run `restore --replace` with the backup from before the upgrade. "
            "If you start this version instead, it encrypts the archive again."
        )
