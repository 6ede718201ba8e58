"""`warren migrate`: Django's command, with the precautions of `prepare`. It creates an empty database directly."""

from typing import Any

from django.core.management.base import CommandError
from django.core.management.commands import migrate
from django.db import connection

from dashboard.install.empty_database import create_if_empty
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.supervisor.start_checks import CannotStartError
from dashboard.install.upgrade import guard_upgrade, require_keys_for_upgrade

# With any of these options, the command runs no migration.
_RUNS_NOTHING = ("check_unapplied", "fake", "plan", "prune")


class Command(migrate.Command):
    def handle(self, *args: Any, **options: Any) -> None:
        def say(line: str) -> None:
            if options["verbosity"]:
                self.stdout.write(line)

        runs_migrations = not any(options[name] for name in _RUNS_NOTHING)
        if runs_migrations and not options["app_label"] and create_if_empty(connection):
            say("The database was created.")
        elif runs_migrations and connection.introspection.table_names() and list_unapplied_migrations():
            try:
                require_keys_for_upgrade()
                with guard_upgrade(say):
                    super().handle(*args, **options)
            except CannotStartError as error:
                raise CommandError(str(error)) from error
        else:
            super().handle(*args, **options)
