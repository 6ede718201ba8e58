"""`warren restore FILE`: restores a backup into Warren's database."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from django.core.management.base import CommandParser

from brokers.messages.archive.expiry import RESTORE_GRACE_DAYS
from dashboard.install.backup.command_output import convert_to_command_error, describe_replacement
from dashboard.install.backup.restore import restore_backup_from_file, restore_backup_from_stream
from dashboard.install.message_loss import add_confirmation_option
from dashboard.management.base import WarrenCommand

_FLAGS = {
    "replace": "replace the existing data, but keep its revocations, audit log and archived messages",
    "discard_unreadable": "if a key is lost, restore without the secrets that no key decrypts",
    "undo_revocations": "restore users, passwords, tokens and roles exactly as in the backup, even if revoked since",
    "ignore_damage": "with --replace, rebuild a damaged database even if its revocations or audit log can't be read",
}


class Command(WarrenCommand):
    help = (
        "Restore a backup from this or an older version into Warren's database. Any backup can be restored into "
        "SQLite or PostgreSQL. Stop Warren first."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("file", help="a backup file, or - for standard input")
        for name, text in _FLAGS.items():
            parser.add_argument(f"--{name.replace('_', '-')}", action="store_true", help=text)
        add_confirmation_option(parser)

    def handle(self, *_args: Any, **options: Any) -> None:
        flags = {name: options[name] for name in (*_FLAGS, "expected_messages")}
        with convert_to_command_error("Nothing was restored or changed"):
            if options["file"] == "-":
                done = restore_backup_from_stream(sys.stdin.buffer, **flags)
            else:
                done = restore_backup_from_file(Path(options["file"]), **flags)
        self.stdout.write(f"Restored:\n{describe_replacement(done.replacement)}")
        if marked := done.replacement.possibly_sent:
            self.stdout.write(
                f"Marked {marked:,} archived message{'s' * (marked != 1)} as possibly already "
                "sent since the backup. A replay lists these messages as in doubt and sends them only if you confirm."
            )
        if done.overdue:
            self.stdout.write(
                f"Archived messages that are past their TTL or the retention: {done.overdue:,}. "
                f"Warren deletes them in {RESTORE_GRACE_DAYS} days."
            )
        if done.paused:
            jobs = "1 job was" if done.paused == 1 else f"{done.paused} jobs were"
            self.stdout.write(
                f"{jobs} running when the backup was taken. Restored jobs stay paused until you resume them."
            )
        if done.rebuild.lost:
            self.stdout.write(f"Nothing was kept from these unreadable tables: {', '.join(done.rebuild.lost_tables)}.")
        if done.rebuild.old_file:
            self.stdout.write(f"The replaced database is now {done.rebuild.old_file}. Delete it once Warren works.")
        if done.rebuild.old_schema:
            self.stdout.write(f"Tables that this version doesn't use are now in the schema {done.rebuild.old_schema}.")
        if not done.replacement.access.knows_revocations:
            self.stdout.write(
                "Warning: this database has no record of what happened after the backup. Tokens, users, roles, "
                "passwords and second factors that were revoked since then work again. Revoke them again."
            )
        self.stdout.write("All users must sign in again.")
