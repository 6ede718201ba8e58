"""`warren run web|worker|jobs|beat`: one kind of process alone, for containers and service managers."""

from __future__ import annotations

import os
import sys
import time
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.db import DatabaseError, connections

from dashboard.data_folder import BASE_DIR, COMMAND
from dashboard.install.install_lock import one_at_a_time
from dashboard.install.preparation import collect_static, missing_migrations
from dashboard.management.base import WarrenCommand
from dashboard.supervisor.processes import processes
from dashboard.supervisor.start_checks import CannotStartError, check_redis, writable

_LOOK_EVERY_S = 2.0
_SAY_EVERY_S = 60.0


class Command(WarrenCommand):
    """Becomes the process that it names, so that signals reach it. Whoever started it restarts it."""

    help = "Run one process. You can run any number of each type, on any number of machines. `up` runs one of each."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("process", choices=[child.name for child in processes()])

    def handle(self, *_args: Any, process: str, **_options: Any) -> None:
        """Wait until the tables are there, then become the process."""
        try:
            check_redis()
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)
        self._wait_for_tables()
        if process == "web":
            # Each machine has its own.
            self._collect_files()
        connections.close_all()
        child = next(child for child in processes() if child.name == process)
        os.environ.update(child.environment)
        # Absolute, since the folder changes here.
        os.environ["WARREN_DATA_DIR"] = str(settings.WARREN_DATA_DIR)
        os.environ["WARREN_STATIC_DIR"] = str(settings.STATIC_ROOT)
        os.chdir(BASE_DIR)
        os.execv(child.argv[0], child.argv)  # noqa: S606 - our own module

    def _collect_files(self) -> None:
        try:
            with writable(), one_at_a_time(self.stderr.write):
                collect_static()
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)

    def _wait_for_tables(self) -> None:
        """Return once `prepare` has run for this version, wherever that was."""
        say_at = time.monotonic() + 2 * _LOOK_EVERY_S
        while why := _not_prepared():
            if time.monotonic() >= say_at:
                say_at = time.monotonic() + _SAY_EVERY_S
                self.stderr.write(f"Waiting: {why}")
            time.sleep(_LOOK_EVERY_S)


def _not_prepared() -> str:
    try:
        missing = missing_migrations()
    except DatabaseError as error:
        # Django keeps a connection that broke; the next look needs a new one.
        connections.close_all()
        lines = str(error).strip().splitlines() or [type(error).__name__]
        return f"the database is not responding: {lines[0]}."
    return f"the database is not up to date for this version. Run `{COMMAND} prepare`." if missing else ""
