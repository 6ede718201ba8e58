"""`warren migrate`: Django's command, with the precautions of `prepare`. It creates an empty database directly."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError
from django.core.management.commands import migrate
from django.db import connection

from dashboard.install.empty_database import create_if_empty
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.supervisor.start_checks import CannotStartError
from dashboard.install.upgrade import guard_upgrade, require_keys_for_upgrade

# With any of these options, the command doesn't apply all migrations.
_PARTIAL = ("app_label", "check_unapplied", "fake", "plan", "prune")


class Command(migrate.Command):
    def handle(self, *args: Any, **options: Any) -> None:
        def say(line: str) -> None:
            if options["verbosity"]:
                self.stdout.write(line)

        is_complete = not any(options[name] for name in _PARTIAL)
        if is_complete and create_if_empty(connection):
            say("The database was created.")
        elif is_complete and list_unapplied_migrations():
            try:
                require_keys_for_upgrade()
                with guard_upgrade(say):
                    super().handle(*args, **options)
            except CannotStartError as error:
                raise CommandError(str(error)) from error
        else:
            super().handle(*args, **options)
