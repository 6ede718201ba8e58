"""`warren run web|worker|jobs|beat`: runs a single process, for containers and service managers."""

from __future__ import annotations

import os
import sys
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.db import DatabaseError, connections

from brokers import clock
from dashboard import environment as env
from dashboard.data_folder import BASE_DIR, COMMAND
from dashboard.install.install_lock import hold_installation_lock
from dashboard.install.preparation import collect_static_files_if_changed, list_unapplied_migrations
from dashboard.json_logs import PROCESS_VARIABLE
from dashboard.management.service_command import ServiceCommand
from dashboard.supervisor.processes import list_processes
from dashboard.supervisor.start_checks import (
    CannotStartError,
    convert_storage_errors_to_start_errors,
    require_redis_package,
)

_LOOK_EVERY_S = 2.0
_SAY_EVERY_S = 60.0


class Command(ServiceCommand):
    """Starts the named process with exec, so that it receives signals directly. The process is not restarted if it
    exits.
    """

    help = "Run one process. You can run any number of each type, on any number of machines. `up` runs them all."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("process", choices=[child.name for child in list_processes()])

    def handle(self, *_args: Any, process: str, **_options: Any) -> None:
        """Wait until the database is migrated, then exec the process."""
        try:
            require_redis_package()
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)
        self._wait_for_tables()
        if process == "web":
            # Each machine has its own copy of the static files.
            self._collect_static_files()
        connections.close_all()
        child = next(child for child in list_processes() if child.name == process)
        os.environ.update(child.environment, **{PROCESS_VARIABLE: child.name})
        # Use absolute paths, because the working directory is about to change.
        os.environ["WARREN_DATA_DIR"] = str(settings.WARREN_DATA_DIR)
        os.environ["WARREN_STATIC_DIR"] = str(settings.STATIC_ROOT)
        env.make_file_paths_absolute()
        os.chdir(BASE_DIR)
        os.execv(child.argv[0], child.argv)  # noqa: S606 - our own module

    def _collect_static_files(self) -> None:
        try:
            with convert_storage_errors_to_start_errors(), hold_installation_lock(self.stderr.write):
                collect_static_files_if_changed()
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)

    def _wait_for_tables(self) -> None:
        """Wait until the database is migrated, which `warren prepare` may do from another machine."""
        say_at = clock.monotonic() + 2 * _LOOK_EVERY_S
        while why := _describe_database_problem():
            if clock.monotonic() >= say_at:
                say_at = clock.monotonic() + _SAY_EVERY_S
                self.stderr.write(f"Waiting: {why}")
            clock.sleep(_LOOK_EVERY_S)


def _describe_database_problem() -> str:
    try:
        missing = list_unapplied_migrations()
    except DatabaseError as error:
        # Django keeps a broken connection, so close it before the next attempt.
        connections.close_all()
        lines = str(error).strip().splitlines() or [type(error).__name__]
        return f"the database is not responding: {lines[0]}."
    return f"the database is not up to date for this version. Run `{COMMAND} prepare`." if missing else ""
