"""Starts a Python child by forking the supervisor, so that all children share the modules that it has preloaded."""

import os
import runpy
import signal
import sys
from collections.abc import Callable, Mapping
from typing import IO

from dashboard.install.supervisor.plan import Child
from dashboard.install.supervisor.portability import set_process_name

_HANDLED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD)


class InChild(BaseException):
    """Raised in a newly forked child process, to break out of the supervisor loop that it inherited."""

    def __init__(self, child: Child) -> None:
        super().__init__(child.name)
        self.child = child


class ForkedProcess:
    """A forked child, with the part of `subprocess.Popen`'s interface that the supervisor uses."""

    def __init__(self, child: Child, environment: Mapping[str, str], bind: Callable[[], None]) -> None:
        """Fork, and return in the parent. Raises InChild in the child, and OSError if forking fails."""
        reading, writing = os.pipe()
        # Until the child has reset the handlers, a signal for the child would wake the supervisor instead.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED_SIGNALS)
        try:
            self.pid = os.fork()
            if self.pid == 0:
                try:
                    bind()
                    _set_up_child(child, environment, writing)
                except OSError:
                    # The supervisor's loop would handle the error, and keep running in this child.
                    os._exit(1)
                raise InChild(child)
        except BaseException:
            os.close(reading)
            raise
        finally:
            os.close(writing)
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self.stdout: IO[bytes] = os.fdopen(reading, "rb")
        self.stderr = None
        self._code: int | None = None

    def poll(self) -> int | None:
        """Return the exit code, or None while the child is running. A code of -N means that signal N killed it."""
        if self._code is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            self._code = os.waitstatus_to_exitcode(status) if pid else None
        return self._code


def _set_up_child(child: Child, environment: Mapping[str, str], output: int) -> None:
    signal.set_wakeup_fd(-1)
    for number in _HANDLED_SIGNALS:
        signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    for descriptor in (2,) if child.raw_stdout else (1, 2):
        os.dup2(output, descriptor)
    os.environ.clear()
    os.environ.update(environment)
    # All children have the supervisor's command line. `top` and `ps -e` show this name.
    set_process_name(f"warren-{child.name}")


def run_module(child: Child) -> None:
    """Run the child's command, which must be `python -m MODULE ...`, in this process."""
    _python, _flag, module, *arguments = child.argv
    sys.argv = [module, *arguments]
    runpy.run_module(module, run_name="__main__", alter_sys=True)
