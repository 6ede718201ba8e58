"""`warren rotate_keys`: re-encrypts all stored secrets with the first key in the key list."""

from typing import Any

from django.core.management.base import CommandError
from django.db import DEFAULT_DB_ALIAS, connections

from dashboard.core.config.keys.fingerprints import list_own_fingerprints
from dashboard.core.config.keys.registry import read_key_usage
from dashboard.core.config.keys.required import WrongKeysError
from dashboard.install.install_lock import hold_installation_lock
from dashboard.install.key_rotation import rotate_keys
from dashboard.install.message_loss import UnconfirmedLossError
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.supervisor.start_checks import CannotStartError
from dashboard.install.upgrade import apply_migrations, guard_upgrade
from dashboard.integrations.cli.output import escape_multiline_text
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import convert_db_errors_to_command_errors, require_matching_database


class Command(WarrenCommand):
    @convert_db_errors_to_command_errors()
    def handle(self, *_args: Any, **options: Any) -> None:
        try:
            if options["discard_unreadable"] and list_unapplied_migrations() and read_key_usage().unreadable:
                # `prepare` doesn't migrate a database whose key is lost.
                with hold_installation_lock(self.stdout.write), guard_upgrade(self.stdout.write):
                    apply_migrations(connections[DEFAULT_DB_ALIAS])
            require_matching_database()
            done = rotate_keys(
                discard_unreadable=options["discard_unreadable"], expected_messages=options["expected_messages"]
            )
        except (CannotStartError, WrongKeysError, UnconfirmedLossError) as error:
            raise CommandError(escape_multiline_text(str(error))) from error
        first, *old = list_own_fingerprints()
        if old and done.was_current:
            self.stdout.write(
                f"Nothing was rotated: all secrets were already encrypted with the first key ({first}). To change the "
                "key, put the new one first in the key list, restart Warren, and run this command again."
            )
            return
        for message in done.discarded:
            self.stdout.write(escape_multiline_text(message))
        self.stdout.write(
            f"The credentials of {done.brokers} broker{'s' * (done.brokers != 1)} are now encrypted with the first "
            f"key. So are all other secrets ({done.values - done.brokers:,}). The key's fingerprint is {first}."
        )
        if old:
            self.stdout.write(
                f"Earlier backups still need the old keys ({', '.join(old)}). Take a new backup, and keep a copy of "
                "the old keys for as long as you keep the old backups.\nYou can then remove them from the key list. "
                "Anyone who has not used Warren since the restart must sign in again."
            )
