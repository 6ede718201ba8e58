"""`manage.py up`: prepare, then run web, worker and beat until Ctrl-C."""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from typing import Any

from django.conf import settings
from django.db import connections

from dashboard.data_folder import BASE_DIR
from dashboard.install import preparation
from dashboard.management.base import WarrenCommand
from dashboard.supervisor.plan import Child, ProcessPlan, hand_over
from dashboard.supervisor.processes import address, drop_old_messages, processes
from dashboard.supervisor.start_checks import CannotStartError, check_port, check_redis, lock_folder, writable


class Command(WarrenCommand):
    """Everything in one terminal. `demo` is this with a RabbitMQ of its own, by the methods that it overrides."""

    help = (
        "Start Warren: migrate the database and create the first administrator if needed, then run the web, worker, "
        "jobs and beat processes."
    )

    def handle(self, *_args: Any, **_options: Any) -> None:
        """Prepare, then become the supervisor. Ends with 1 and a sentence where Warren cannot start."""
        try:
            with writable():
                lock_folder(settings.WARREN_DATA_DIR)
                check_port(settings.WARREN_HOST, settings.WARREN_PORT)
                check_redis()
                self.prepare()
                welcome = self._fill()
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)
        connections.close_all()
        self.stdout.flush()
        self._become_supervisor(welcome)

    def _fill(self) -> list[str]:
        """Bring tables, files and accounts up to date; return what to say about signing in."""
        drop_old_messages()
        done = preparation.prepare(self.addresses(), self.stdout.write)
        for line in ["The database was migrated."] * done.migrated + done.brokers:
            self.stdout.write(line)
        return self.sign_in(done.sign_in)

    def prepare(self) -> None:
        """Get ready what is needed beside the dashboard. Raises CannotStartError."""

    def addresses(self) -> list[str]:
        """Return the management addresses to register, with credentials."""
        return list(settings.WARREN_BROKERS)

    def further_children(self) -> list[Child]:
        """Return what runs beside web, worker and beat."""
        return []

    def wait_for_file(self) -> str:
        """Return the file whose existence says that what runs beside is ready; empty: there is nothing to wait for."""
        return ""

    def sign_in(self, first_admin: list[str]) -> list[str]:
        """Return what to say about signing in; `first_admin` is what there is to say of an administrator just made."""
        return first_admin

    def _become_supervisor(self, welcome: list[str]) -> None:
        reached_at = address()
        waited_for = self.wait_for_file()
        own = processes()
        plan = ProcessPlan(
            # Polls that are bound to fail are not begun.
            children=[
                *self.further_children(),
                *(replace(child, after_file=waited_for) if child.name == "beat" else child for child in own),
            ],
            address=reached_at,
            ready_url=f"{reached_at}/healthz",
            ready_file=waited_for,
            status_file=str(settings.WARREN_DATA_DIR / "up.json"),
            welcome=welcome,
        )
        # The preparation needed Django; what stays does not. The same process goes on as a small one.
        # Absolute, since the folder changes here.
        os.environ["WARREN_DATA_DIR"] = str(settings.WARREN_DATA_DIR)
        os.environ["WARREN_STATIC_DIR"] = str(settings.STATIC_ROOT)
        os.chdir(BASE_DIR)
        command = [sys.executable, "-m", "dashboard.supervisor", str(hand_over(plan))]
        os.execv(sys.executable, command)  # noqa: S606 - our own module
