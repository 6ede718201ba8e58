"""`warren run web|worker|jobs|beat`: runs a single process, for containers and service managers."""

import math
import os
from functools import partial
from typing import Any

from django.conf import settings
from django.db import connections

from dashboard.common.process_checks import probe_results
from dashboard.core.config.json_logs import PROCESS_VARIABLE
from dashboard.install.checks.registry import Stage
from dashboard.install.checks.startup import enforce_checks
from dashboard.install.install_lock import hold_installation_lock
from dashboard.install.preparation import collect_static_files_if_changed
from dashboard.install.supervisor.processes import list_processes
from dashboard.management.service_command import ServiceCommand, change_to_base_dir


class Command(ServiceCommand):
    """Starts the named process with exec, so that it receives signals directly. The process is not restarted if it
    exits.
    """

    def handle(self, *_args: Any, process: str, **_options: Any) -> None:
        """Run the checks, wait until the database is migrated, then exec the process."""
        with self.exit_on_start_error():
            # A restarted container has the same process ID, so the previous results would still count.
            _report_starting(process, "Starting.")
            enforce_checks(Stage.START, wait_s=math.inf, on_wait=partial(_report_starting, process))
            if process == "web":
                # Each machine has its own copy of the static files.
                with hold_installation_lock(self.stderr.write):
                    collect_static_files_if_changed()
        connections.close_all()
        child = next(child for child in list_processes() if child.name == process)
        os.environ.update(child.environment, **{PROCESS_VARIABLE: child.name})
        change_to_base_dir()
        os.execv(child.argv[0], child.argv)  # noqa: S606 - our own module


def _report_starting(process: str, reason: str) -> None:
    if process != "web":
        probe_results.write_result(settings.WARREN_DATA_DIR, process, "ready", reason)
        probe_results.write_result(settings.WARREN_DATA_DIR, process, "live")
