"""`warren migrate`: Django's command, except that it creates an empty database directly."""

from __future__ import annotations

from typing import Any

from django.core.management.commands import migrate
from django.db import connections

from dashboard.install.empty_database import create_if_empty

# With any of these options, the command doesn't apply all migrations.
_PARTIAL = ("app_label", "check_unapplied", "fake", "plan", "prune")


class Command(migrate.Command):
    def handle(self, *args: Any, **options: Any) -> None:
        if any(options[name] for name in _PARTIAL) or not create_if_empty(connections[options["database"]]):
            super().handle(*args, **options)
        elif options["verbosity"]:
            self.stdout.write("The database was created.")
