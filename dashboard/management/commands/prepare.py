"""`warren prepare`: brings an installation up to date. `warren up` also does this at startup."""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.db import OperationalError, connection

from brokers import clock
from dashboard.cli.quantities import build_float_type
from dashboard.install.preparation import collect_static_files_if_changed, prepare_installation
from dashboard.management.service_command import ServiceCommand
from dashboard.supervisor.start_checks import CannotStartError, convert_storage_errors_to_start_errors


class Command(ServiceCommand):
    help = (
        "Migrate the database, collect static files, create the first administrator and register the brokers in "
        "WARREN_BROKERS. Run this before starting a new version. It is safe to run on several machines at once."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--wait",
            type=build_float_type("seconds"),
            default=0,
            metavar="SECONDS",
            help="how long to wait for the database to start",
        )
        parser.add_argument(
            "--files-only",
            action="store_true",
            help="only collect static files; no database required",
        )

    def handle(self, *_args: Any, wait: float, files_only: bool, **_options: Any) -> None:
        """Prepare the installation and report what was done. Exit with 1 on failure."""
        try:
            with convert_storage_errors_to_start_errors():
                if files_only:
                    collect_static_files_if_changed()
                    return
                _wait_for_database(wait)
                done = prepare_installation(settings.WARREN_BROKERS, self.stdout.write, strict=True)
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)
        self.stdout.write("The database was migrated." if done.migrated else "The database is up to date.")
        for line in [*done.brokers, *done.sign_in]:
            self.stdout.write(line)
        if done.invalid_config:
            # Fails a Helm upgrade before any pod is replaced.
            sys.exit(1)


def _wait_for_database(seconds: float) -> None:
    end = clock.monotonic() + seconds
    while True:
        try:
            connection.ensure_connection()
        except OperationalError:
            if clock.monotonic() >= end:
                raise
            clock.sleep(0.5)
        else:
            return
