"""Process management that differs between operating systems. No other module may use Linux-only calls."""

import ctypes
import os
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
# Look this up before any fork, because loading a library in a forked child can deadlock.
_prctl = ctypes.CDLL(None).prctl if sys.platform == "linux" else None


def can_fork_without_exec() -> bool:
    """Return whether a forked child can keep running Python. The system libraries of macOS crash in such a child."""
    return sys.platform == "linux"


def request_signal_on_parent_exit(number: int) -> None:
    """On Linux, have this process signaled when the thread that started it exits."""
    if _prctl is not None:
        _prctl(_PR_SET_PDEATHSIG, number)


def set_process_name(name: str) -> None:
    """On Linux, set the name that `top` and `ps -e` show."""
    if _prctl is not None:
        _prctl(_PR_SET_NAME, name.encode())


@dataclass(frozen=True, slots=True)
class CpuState:
    cpu_s: float
    # A thread is running, or is waiting for a core or a disk. A stopped or deadlocked process is not busy.
    is_busy: bool


def read_cpu_state(pid: int) -> CpuState | None:
    """Return a process's CPU time and state, or None if the system doesn't report them."""
    folder = Path("/proc", str(pid))
    try:
        user_ticks, system_ticks = _read_stat_fields(folder)[11:13]
        threads = list((folder / "task").iterdir())
    except OSError, ValueError:
        return None
    states: set[bytes] = set()
    for thread in threads:
        # The thread may have exited.
        with suppress(OSError):
            states.update(_read_stat_fields(thread)[:1])
    cpu_s = (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")
    return CpuState(cpu_s, is_busy=bool(states & {b"R", b"D"}))


def _read_stat_fields(folder: Path) -> list[bytes]:
    """Return the fields of proc_pid_stat(5) that follow the command name, starting with the state."""
    return (folder / "stat").read_bytes().rpartition(b")")[2].split()


def does_process_exist(pid: int) -> bool:
    """Return whether a process exists. One that has exited counts until its parent has waited for it."""
    if pid <= 0:
        return False
    try:
        os.kill(pid, 0)
    except PermissionError:
        return True
    except ProcessLookupError, OverflowError:
        return False
    return True
