"""The cache for programs that tests download. Each one is installed on first use and kept between test runs."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

import pytest

from tests.support.waiting import scale_timeout

# A stage that skips a test with this prefix is incomplete.
UNAVAILABLE = "Not available: "


class UnavailableError(Exception):
    """A program can't be installed on this machine. The message gives the reason."""


def skip_unavailable(reason: str) -> NoReturn:
    """Skip a test because this machine lacks something that it needs."""
    pytest.skip(UNAVAILABLE + reason)


@contextmanager
def file_lock(path: Path) -> Iterator[None]:
    """Hold an exclusive lock on a file."""
    with path.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def install_once(name: str, install: Callable[[Path], object]) -> Path:
    """Return the cache folder `name`. If it doesn't exist yet, call `install` to create it."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").resolve()
    folder = cache / "warren-tests" / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    # An interrupted installation leaves a folder without this file.
    complete = folder / ".complete"
    with file_lock(folder.with_name(f"{folder.name}.lock")):
        if not complete.exists():
            shutil.rmtree(folder, ignore_errors=True)
            install(folder)
            complete.touch()
    return folder


def run_installer(program: str, *arguments: str | Path, cwd: Path | None = None, seconds: float = 360) -> str:
    """Run a package tool and return its output. Raises UnavailableError."""
    if shutil.which(program) is None:
        raise UnavailableError(f"{program} is not installed.")
    try:
        result = subprocess.run(
            [program, *arguments], cwd=cwd, capture_output=True, text=True, timeout=scale_timeout(seconds), check=False
        )
    except subprocess.TimeoutExpired:
        raise UnavailableError(f"{program} timed out.") from None
    if result.returncode:
        raise UnavailableError(f"{program} failed: {' '.join((result.stderr or result.stdout).split())[-300:]}")
    return result.stdout
