"""Stores and reads the results of the process probes, in the data folder and without Django."""

import logging
import os
from functools import cache
from pathlib import Path

from brokers.core import clock
from dashboard.common.process_checks import liveness

MAX_AGE_S = {"ready": 45, "live": 120}


def write_result(data_dir: Path, process: str, probe: str, problem: str = "") -> None:
    """Store the result of a probe for this process. A full or read-only disk fails the probe, but not the process."""
    if probe == "live":
        liveness.record_problem(process, problem)
        liveness.record_loop(process)
    path = data_dir / "probes" / f"{process}.{probe}"
    temporary = path.with_name(f"{path.name}.{os.getpid()}")
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.parent.mkdir(exist_ok=True)
        temporary.write_text(f"{os.getpid()}\n{clock.now_s()}\n{problem}", encoding="utf-8")
        temporary.replace(path)
    except OSError as error:
        _warn_once(f"Probes will fail, because Warren can't write to {path.parent}: {error.strerror}.")


@cache
def _warn_once(message: str) -> None:
    logging.getLogger(__name__).warning(message)


def read_problem(data_dir: Path, process: str, probe: str, *, check_pid: bool = True) -> str:
    """Return why a probe fails, or "" if it passes."""
    path = data_dir / "probes" / f"{process}.{probe}"
    try:
        pid, written_s, problem = path.read_text(encoding="utf-8").split("\n", 2)
        age_s = clock.now_s() - float(written_s)
        if check_pid:
            os.kill(int(pid), 0)
    except FileNotFoundError, ProcessLookupError, ValueError:
        return f"No {process} process is running with the data folder {data_dir} (WARREN_DATA_DIR)."
    except OSError as error:
        return f"Can't check {path}: {error.strerror}. Run the probe as the user that runs Warren."
    return f"The {process} process has not responded for {age_s:.0f} s." if age_s > MAX_AGE_S[probe] else problem
