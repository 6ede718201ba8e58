"""Reads the CPU time and memory of processes, which don't depend on the machine's other load."""

import os
import statistics
import time
from collections.abc import Callable
from pathlib import Path

import psutil

REPEATS = 15
_POLL = os.sysconf("SC_CLK_TCK")


def read_cpu_seconds(pid: int) -> float:
    """Return a process's total CPU seconds, summed over its threads."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _POLL


def read_resident_mb(pid: int) -> float:
    return psutil.Process(pid).memory_info().rss / 1e6


def read_proportional_mb(pid: int) -> float:
    """Return a process's proportional set size (PSS), which divides each shared page among its users."""
    return psutil.Process(pid).memory_full_info().pss / 1e6


def find_listening_pid(port: int) -> int:
    """Return the PID that listens on a local port. Raises AssertionError if there is none."""
    for one in psutil.net_connections("tcp"):
        if one.status == psutil.CONN_LISTEN and one.laddr.port == port and one.pid:
            return one.pid
    raise AssertionError(f"Nothing of this machine listens on port {port}.")


def measure_idle_cpu(pid: int, seconds_long: float) -> float:
    """Watch an idle process for the given time, and return its CPU usage as a fraction of a core."""
    began, before = time.monotonic(), read_cpu_seconds(pid)
    time.sleep(seconds_long)
    return (read_cpu_seconds(pid) - before) / (time.monotonic() - began)


def measure_median_ms(step: Callable[[], object], prepare: Callable[[], object] = lambda: None) -> float:
    """Return the median CPU time of `step` in this thread. `prepare` runs before each call, and isn't counted."""
    times = []
    for _ in range(REPEATS):
        prepare()
        began = time.thread_time()
        step()
        times.append((time.thread_time() - began) * 1000)
    return statistics.median(times)
