"""Reports to the supervisor whether this process's main loops are running. Without a supervisor, it does nothing.

A report is one line: a problem that calls for a restart, or an empty line. Reports go through a pipe and have no
timestamp, so that neither a full disk nor a clock change affects them.
"""

import faulthandler
import os
import threading
from contextlib import suppress

from brokers.core import clock
from dashboard.common.process_checks.liveness_protocol import PIPE_VARIABLE, STACKS_SIGNAL

REPORT_INTERVAL_S = 2.0
# Each loop normally runs at least every five seconds.
STALLED_S = 15.0
_DATABASE_TIMEOUT_S = 5.0
# POSIX writes up to 512 bytes to a pipe in one piece.
_MAX_REPORT_BYTES = 500


class DatabaseCheck(threading.Thread):
    """Queries the database on a new connection. A frozen server blocks this thread until the server is back."""

    def __init__(self) -> None:
        super().__init__(name="liveness database check", daemon=True)
        self.passed = False

    def run(self) -> None:
        from django.db import Error, connection  # noqa: PLC0415 - the probe command imports this module without Django

        # SQLite is part of this process, so it has no outage to wait for.
        if connection.vendor == "sqlite":
            self.passed = True
            return
        try:
            with suppress(Error), connection.cursor() as cursor:
                cursor.execute("SELECT 1")
                self.passed = True
        finally:
            connection.close()


class Liveness:
    """The state of a process's main loops, by name."""

    def __init__(self) -> None:
        # The monotonic time by which each loop must run again.
        self.deadlines: dict[str, float] = {}
        self.problems: dict[str, str] = {}
        self._database_check: DatabaseCheck | None = None

    def find_problem(self) -> str:
        """Return why this process needs a restart, or "". During a database outage, a restart wouldn't help."""
        problems = {problem for problem in self.problems.copy().values() if problem}
        for name, deadline in self.deadlines.copy().items():
            if clock.monotonic() > deadline:
                problems.add(f"The {name} loop is stuck.")
        return " ".join(sorted(problems)) if problems and self._is_database_responding() else ""

    def _is_database_responding(self) -> bool:
        if self._database_check is None or not self._database_check.is_alive():
            self._database_check = DatabaseCheck()
            self._database_check.start()
        self._database_check.join(_DATABASE_TIMEOUT_S)
        return self._database_check.passed


_liveness = Liveness()
_start_once = threading.Lock()


def is_supervised() -> bool:
    return PIPE_VARIABLE in os.environ


def record_loop(name: str, *, extra_s: float = 0.0) -> None:
    """Record that a main loop is running. From the first call on, the process counts as hung if the calls stop.

    A slow loop gets `extra_s` more for its next pass.
    """
    _liveness.deadlines[name] = clock.monotonic() + STALLED_S + extra_s
    if is_supervised() and _start_once.acquire(blocking=False):
        faulthandler.register(STACKS_SIGNAL)
        pipe = int(os.environ[PIPE_VARIABLE])
        threading.Thread(target=_report_forever, args=(pipe,), name="liveness", daemon=True).start()


def record_problem(name: str, problem: str) -> None:
    """Record why a running loop needs a restart. An empty text clears the problem."""
    _liveness.problems[name] = problem


def _report_forever(pipe: int) -> None:
    # The pipe breaks only if the supervisor has exited.
    with suppress(BrokenPipeError):
        while True:
            line = " ".join(_liveness.find_problem().split())
            os.write(pipe, line.encode(errors="replace")[:_MAX_REPORT_BYTES] + b"\n")
            clock.sleep(REPORT_INTERVAL_S)
