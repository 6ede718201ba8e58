"""Runs Warren's commands and processes one by one, as containers do."""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from dashboard.core.config.data_folder import BASE_DIR
from tests.support.waiting import scale_timeout


def _build_environment(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "DJANGO_"))} | {
        **settings
    }


def run_python(settings: Mapping[str, str], *arguments: str, stdin: bytes = b"") -> tuple[int, str]:
    """Return the exit status and all output."""
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=BASE_DIR,
        env=_build_environment(settings),
        input=stdin,
        capture_output=True,
        timeout=scale_timeout(240),
        check=False,
    )
    return done.returncode, (done.stdout + done.stderr).decode()


def manage(settings: Mapping[str, str], *arguments: str, status: int = 0, stdin: bytes = b"") -> str:
    actual, output = run_python(settings, "manage.py", *arguments, stdin=stdin)
    assert actual == status, output
    assert "Traceback" not in output
    return output


@contextmanager
def start(settings: Mapping[str, str], log: Path, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    command, environment = [sys.executable, "manage.py", *arguments], _build_environment(settings)
    with (
        log.open("a") as output,
        subprocess.Popen(command, cwd=BASE_DIR, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
