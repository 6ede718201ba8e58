"""Starts, stops and restarts the supervisor's child processes, and ensures that none outlives the supervisor."""

import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO

from brokers.core import clock
from dashboard.common.process_checks.liveness_protocol import PIPE_VARIABLE, STACKS_SIGNAL
from dashboard.core.config.json_logs import PROCESS_VARIABLE
from dashboard.install.supervisor.forking import ForkedProcess, InChild
from dashboard.install.supervisor.plan import Child
from dashboard.install.supervisor.portability import request_signal_on_parent_exit
from dashboard.install.supervisor.watchdog import Watchdog

# The first restart is almost immediate, to keep the gap in polling short. After that, the delay doubles each time.
FIRST_WAIT_S = 0.2
LONGEST_WAIT_S = 30.0
# After a child has run this long, its restart delay is reset.
WELL_AFTER_S = 20.0
_PRINT_STACKS_S = 0.5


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
        self._watchdog: Watchdog | None = None
        # The monotonic time at which the process was found to be hung.
        self._hung_at: float | None = None

    def start(self, environment: Mapping[str, str]) -> int:
        """Start the process and return a file descriptor for its output. Raises OSError if it can't be started."""
        self.started_at = clock.monotonic()
        environment = {**environment, **self.child.environment, PROCESS_VARIABLE: self.child.name}
        if self.child.hung_after_s is None:
            self._spawn(environment)
        else:
            self._spawn_with_watchdog(environment, self.child.hung_after_s)
        self.due_at = None
        assert self.output_pipe is not None  # noqa: S101 - PIPE was asked for
        os.set_blocking(self.output_pipe.fileno(), False)
        return self.output_pipe.fileno()

    def _spawn_with_watchdog(self, environment: Mapping[str, str], limit_s: float) -> None:
        reading, writing = os.pipe()
        try:
            pid = self._spawn({**environment, PIPE_VARIABLE: str(writing)}, pass_fds=(writing,))
        except InChild:
            os.close(reading)
            raise
        except OSError:
            os.close(reading)
            os.close(writing)
            raise
        os.close(writing)
        self._watchdog = Watchdog(pid, reading, limit_s)

    def _spawn(self, environment: Mapping[str, str], pass_fds: tuple[int, ...] = ()) -> int:
        """Create the process and return its ID."""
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
                pass_fds=pass_fds,
                preexec_fn=bind,  # noqa: PLW1509 - the supervisor has one thread
            )
        return self.process.pid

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

    def stop_if_hung(self) -> str:
        """Stop the process if it is hung: first with SIGTERM, and in a later call with SIGKILL.

        Return the reason when the hang is first found, and otherwise "".
        """
        if self.process is None or self._watchdog is None:
            return ""
        if self._hung_at is not None:
            if clock.monotonic() - self._hung_at > self.child.patience_s:
                self.send_signal(signal.SIGKILL)
            return ""
        reason = self._watchdog.check()
        if not reason or self.process.poll() is not None:
            return ""
        self._hung_at = clock.monotonic()
        if self._watchdog.has_report:
            os.kill(self.process.pid, STACKS_SIGNAL)
            # Threads that exit while their stacks are being printed could crash the process.
            clock.sleep(_PRINT_STACKS_S)
        self.send_signal(signal.SIGTERM)
        return reason

    def close_pipes(self) -> None:
        if self.output_pipe is not None:
            self.output_pipe.close()
        if self._watchdog is not None:
            self._watchdog.close()
            self._watchdog = None

    def forget_process(self) -> None:
        self.close_pipes()
        self._hung_at = None
        self.process = None

    def schedule_restart(self) -> float:
        """Schedule the next start, and return the delay in seconds."""
        self.forget_process()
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
