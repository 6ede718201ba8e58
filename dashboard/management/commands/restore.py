"""`warren restore FILE`: restores a backup into Warren's database."""

import sys
from pathlib import Path
from typing import Any

from brokers.messages.store.expiry import RESTORE_GRACE_DAYS
from dashboard.install.backup.command_output import convert_to_command_error, describe_replacement
from dashboard.install.backup.restore import restore_backup_from_file, restore_backup_from_stream
from dashboard.management.arguments import RESTORE_FLAGS
from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **options: Any) -> None:
        flags = {name: options[name] for name in (*RESTORE_FLAGS, "expected_messages")}
        with convert_to_command_error("Nothing was restored or changed"):
            if options["file"] == "-":
                done = restore_backup_from_stream(sys.stdin.buffer, say=self.stdout.write, **flags)
            else:
                done = restore_backup_from_file(Path(options["file"]), say=self.stdout.write, **flags)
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
