"""`warren prepare`: bring an installation up to date, then end. `up` does the same before it starts the processes."""

from __future__ import annotations

import sys
import time
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.db import OperationalError, connection

from dashboard.install.preparation import collect_static, prepare
from dashboard.management.base import WarrenCommand
from dashboard.supervisor.start_checks import CannotStartError, writable


class Command(WarrenCommand):
    """Safe to run again, and on several machines or in several containers at the same time."""

    help = (
        "Migrate the database, collect static files, create the first administrator and register the brokers in "
        "WARREN_BROKERS. Run this before starting a new version. It is safe to run on several machines at once."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--wait", type=float, default=0, metavar="SECONDS", help="how long to wait for the database to start"
        )
        parser.add_argument(
            "--files-only",
            action="store_true",
            help="only collect static files; no database required",
        )

    def handle(self, *_args: Any, wait: float, files_only: bool, **_options: Any) -> None:
        """Prepare and say what was done. Ends with 1 and a sentence where that is not possible."""
        try:
            with writable():
                if files_only:
                    collect_static()
                    return
                _wait_for_database(wait)
                done = prepare(settings.WARREN_BROKERS, self.stdout.write)
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)
        self.stdout.write("The database was migrated." if done.migrated else "The database is up to date.")
        for line in [*done.brokers, *done.sign_in]:
            self.stdout.write(line)


def _wait_for_database(seconds: float) -> None:
    end = time.monotonic() + seconds
    while True:
        try:
            connection.ensure_connection()
        except OperationalError:
            if time.monotonic() >= end:
                raise
            time.sleep(0.5)
        else:
            return
