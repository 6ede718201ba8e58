"""`warren up`: prepares the installation, then runs the web, worker and jobs processes until Ctrl-C."""

import os
import sys
from typing import Any

from django.conf import settings
from django.db import connections

from dashboard.install import preparation
from dashboard.install.checks.registry import Stage
from dashboard.install.checks.startup import BEFORE_MIGRATING, enforce_checks
from dashboard.install.supervisor.plan import Child, ProcessPlan, build_child_environment, write_plan_to_pipe
from dashboard.install.supervisor.processes import (
    ENVIRONMENT,
    delete_stale_tasks,
    get_local_url,
    list_processes_with_embedded_beat,
)
from dashboard.install.supervisor.start_checks import lock_data_folder, require_available_port
from dashboard.management.service_command import ServiceCommand, change_to_base_dir


class Command(ServiceCommand):
    """Runs all of Warren's processes in one terminal. The `demo` command subclasses this to add a RabbitMQ broker."""

    def handle(self, *_args: Any, **_options: Any) -> None:
        """Prepare the installation, then exec the supervisor. Exit with 1 if Warren can't start."""
        with self.exit_on_start_error():
            lock_data_folder(settings.WARREN_DATA_DIR)
            require_available_port(settings.WARREN_HOST, settings.WARREN_PORT)
            enforce_checks(Stage.START, BEFORE_MIGRATING)
            self.prepare()
            welcome = self._update_installation()
        connections.close_all()
        self.stdout.flush()
        self._exec_supervisor(welcome)

    def _update_installation(self) -> list[str]:
        """Bring the database, static files and accounts up to date, and return the welcome message."""
        delete_stale_tasks()
        done = preparation.prepare_installation(self.get_broker_urls(), self.report_progress)
        for line in done.database + done.brokers:
            self.stdout.write(line)
        return self.get_welcome_lines(done.sign_in)

    def prepare(self) -> None:
        """A hook for subclasses to prepare extra services. It may raise CannotStartError."""

    def get_broker_urls(self) -> list[str]:
        """Return the management URLs to register, with credentials."""
        return list(settings.WARREN_BROKERS)

    def get_extra_processes(self) -> list[Child]:
        """Return the processes to run in addition to web, worker and jobs."""
        return []

    def get_readiness_file_path(self) -> str:
        """Return the path of a file whose creation signals that the extra processes are ready.

        Return "" if there is nothing to wait for.
        """
        return ""

    def get_welcome_lines(self, first_admin: list[str]) -> list[str]:
        """Return the sign-in instructions to print at startup.

        `first_admin` holds the instructions for a newly created first administrator, and is otherwise empty.
        """
        return first_admin

    def _exec_supervisor(self, welcome: list[str]) -> None:
        reached_at = get_local_url()
        waited_for = self.get_readiness_file_path()
        plan = ProcessPlan(
            # Polling waits for the extra processes, because it would fail before they are ready.
            children=[*self.get_extra_processes(), *list_processes_with_embedded_beat(waited_for)],
            address=reached_at,
            ready_url=f"{reached_at}/healthz",
            ready_file=waited_for,
            status_file=str(settings.WARREN_DATA_DIR / "up.json"),
            welcome=welcome,
            json_logs=settings.WARREN_LOG_FORMAT == "json",
            preload="dashboard.install.supervisor.preload",
        )
        # The supervisor starts in a fresh interpreter, without this process's memory and secrets.
        change_to_base_dir()
        command = [sys.executable, "-m", "dashboard.install.supervisor", str(write_plan_to_pipe(plan))]
        os.execve(sys.executable, command, build_child_environment() | ENVIRONMENT)  # noqa: S606 - our own module
