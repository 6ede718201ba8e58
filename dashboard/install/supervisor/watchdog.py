"""Decides whether a child is hung, from the reports that `dashboard.common.process_checks.liveness` sends.

A child is hung if it has gone too long without a healthy report. Only the time in which the child could run counts.
"""

import os
from contextlib import suppress

from brokers.core import clock
from dashboard.install.supervisor.portability import read_cpu_state

# A child gets this many times its limit for the first report.
START_FACTOR = 5
_CHECK_INTERVAL_S = 0.9
# After a longer gap between checks, the supervisor wasn't running either, as on a suspended machine.
_MAX_STEP_S = 2.0
_PIPE_BYTES = 64 * 1024


class Watchdog:
    """Watches one process, from its start to its exit."""

    def __init__(self, pid: int, pipe: int, limit_s: float) -> None:
        """`pipe` is the read end of the process's liveness pipe, which the watchdog now owns."""
        os.set_blocking(pipe, False)
        self.has_report = False
        self._pid = pid
        self._pipe = pipe
        self._limit_s = limit_s
        self._problem = ""
        self._checked_at = clock.monotonic()
        self._healthy_at = self._checked_at
        self._counted_s = 0.0
        self._cpu_s: float | None = None

    def close(self) -> None:
        os.close(self._pipe)

    def check(self) -> str:
        """Return why the process counts as hung, or "". Call this at least once a second."""
        now = clock.monotonic()
        step_s = min(now - self._checked_at, _MAX_STEP_S)
        if step_s < _CHECK_INTERVAL_S:
            return ""
        self._checked_at = now
        reports = self._read_reports()
        if reports:
            self.has_report = True
            self._problem = reports[-1]
        if "" in reports:
            self._healthy_at = now
            self._counted_s = 0.0
            self._cpu_s = None
            return ""
        self._counted_s += self._measure_usable_time(step_s)
        if self._counted_s < self._limit_s * (1 if self.has_report else START_FACTOR):
            return ""
        duration = f"{now - self._healthy_at:.0f} s"
        if self._problem:
            return f"has been unhealthy for {duration}: {self._problem}"
        return f"has not responded for {duration}." if self.has_report else f"has not started within {duration}."

    def _read_reports(self) -> list[str]:
        with suppress(BlockingIOError):
            return os.read(self._pipe, _PIPE_BYTES).decode(errors="replace").splitlines()
        return []

    def _measure_usable_time(self, step_s: float) -> float:
        """Return the part of the last `step_s` seconds in which the process wasn't waiting for a core or a disk."""
        state = read_cpu_state(self._pid)
        if state is None:
            load_per_core = os.getloadavg()[0] / (os.cpu_count() or 1)
            return step_s / max(1.0, load_per_core)
        used_s = 0.0 if self._cpu_s is None else state.cpu_s - self._cpu_s
        self._cpu_s = state.cpu_s
        return min(step_s, used_s) if state.is_busy else step_s
