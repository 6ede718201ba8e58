"""Starts, stops and restarts the supervisor's child processes, and ensures that none outlives the supervisor."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO

from brokers import clock
from dashboard.core.config.json_logs import PROCESS_VARIABLE
from dashboard.install.supervisor.forking import ForkedProcess
from dashboard.install.supervisor.plan import Child
from dashboard.install.supervisor.portability import request_signal_on_parent_exit

# The first restart is almost immediate, to keep the gap in polling short. After that, the delay doubles each time.
FIRST_WAIT_S = 0.2
LONGEST_WAIT_S = 30.0
# After a child has run this long, its restart delay is reset.
WELL_AFTER_S = 20.0


def compute_restart_delay(restarts: int) -> float:
    """Return the delay in seconds before the next restart, after `restarts` consecutive restarts."""
    return FIRST_WAIT_S if restarts == 0 else float(min(LONGEST_WAIT_S, 2.0 ** (restarts - 1)))


class ChildProcess:
    """The runtime state of a supervised child process."""

    def __init__(self, child: Child) -> None:
        self.child = child
        self.process: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.started_at = 0.0
        self.restarts = 0
        # The monotonic time of the next start, or None while the process is running.
        self.due_at: float | None = 0.0

    def start(self, environment: Mapping[str, str]) -> int:
        """Start the process and return a file descriptor for its output. Raises OSError if it can't be started."""
        self.started_at = clock.monotonic()
        environment = {**environment, **self.child.environment, PROCESS_VARIABLE: self.child.name}
        bind = _build_preexec_hook(os.getpid(), self.child.parent_death_signal)
        if self.child.forked:
            self.process = ForkedProcess(self.child, environment, bind)
            # The child does the same, but a signal may be sent to its group before the child gets to run.
            with suppress(OSError):
                os.setpgid(self.process.pid, 0)
        else:
            self.process = subprocess.Popen(  # noqa: S603 - the plan is our own
                self.child.argv,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=None if self.child.raw_stdout else subprocess.PIPE,
                stderr=subprocess.PIPE if self.child.raw_stdout else subprocess.STDOUT,
                preexec_fn=bind,  # noqa: PLW1509 - the supervisor has one thread
            )
        self.due_at = None
        assert self.output_pipe is not None  # noqa: S101 - PIPE was asked for
        os.set_blocking(self.output_pipe.fileno(), False)
        return self.output_pipe.fileno()

    @property
    def output_pipe(self) -> IO[bytes] | None:
        """The pipe from which the process's output is read, or None if the process is not running."""
        return None if self.process is None else self.process.stdout or self.process.stderr

    def is_due_to_start(self, now: float) -> bool:
        """Return whether the child should be started at `now` (monotonic seconds)."""
        if self.due_at is None or self.due_at > now:
            return False
        return not self.child.after_file or Path(self.child.after_file).exists()

    def get_exit_code(self) -> int | None:
        """Return the exit code, or None if the process has not exited. A code of -N means that signal N killed it."""
        return self.process.poll() if self.process else None

    def schedule_restart(self) -> float:
        """Schedule the next start, and return the delay in seconds."""
        if self.output_pipe is not None:
            self.output_pipe.close()
        self.process = None
        now = clock.monotonic()
        if now - self.started_at >= WELL_AFTER_S:
            self.restarts = 0
        wait = compute_restart_delay(self.restarts)
        self.restarts += 1
        self.due_at = now + wait
        return wait

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the child's process group."""
        if self.process is not None and self.process.poll() is None:
            # macOS raises PermissionError for a group whose processes have just exited.
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, number)

    def kill_process_group(self) -> None:
        """Kill any remaining processes in the child's process group, even if the child has exited."""
        if self.process is not None:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self.process.pid, signal.SIGKILL)


def _build_preexec_hook(parent: int, number: int) -> Callable[[], None]:
    """Return a function that prepares a child process before exec.

    The child gets its own process group, so Ctrl-C reaches only the supervisor. On Linux, the child receives signal
    `number` if the supervisor exits.
    """

    def set_up_child_process() -> None:
        os.setpgid(0, 0)
        request_signal_on_parent_exit(number)
        if os.getppid() != parent:
            os._exit(1)

    return set_up_child_process


def describe_exit(code: int) -> str:
    """Return a description of an exit code, such as `exited with 1` or `was killed by SIGKILL`."""
    if code >= 0:
        return f"exited with {code}"
    with suppress(ValueError):
        return f"was killed by {signal.Signals(-code).name}"
    return f"was killed by signal {-code}"
