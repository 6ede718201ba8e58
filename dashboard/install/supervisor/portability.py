"""Process management that differs between operating systems. No other module may use Linux-only calls."""

from __future__ import annotations

import ctypes
import os
import sys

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


def does_process_exist(pid: int) -> bool:
    """Return whether a process exists. One that has exited counts until its parent has waited for it."""
    if pid <= 0:
        return False
    try:
        os.kill(pid, 0)
    except PermissionError:
        return True
    except (ProcessLookupError, OverflowError):
        return False
    return True
