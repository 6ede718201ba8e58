"""Runs tests on another Python, from conda-forge: `python -m tests.checks.python_version 3.14 MARKERS`."""

from __future__ import annotations

import subprocess
import sys

from tests.checks.stages import ROOT
from tests.support.installs import conda
from tests.support.installs.downloads import UnavailableError


def main(version: str, markers: str, *make_arguments: str) -> int:
    try:
        prefix = conda.install(f"python-{version}", f"python={version}")
    except UnavailableError as error:
        sys.exit(f"Python {version} is not available: {error}")
    variables = (
        f"PYTHON={prefix}/bin/python",
        f"VENV={prefix}/warren-venv",
        f"PYTEST_ARGS=-m '{markers}'",
        "WORKERS=0",
        *make_arguments,
    )
    command = ("make", "--no-print-directory", "--jobs=1", "setup", "test-quick", *variables)
    return subprocess.run(command, cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
