"""Runs a pytest command in Firefox: `python -m tests.checks.firefox python -m pytest ARGUMENTS`."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.installs.downloads import UnavailableError, install_once, run_installer

# Playwright 1.65 opens each context with `emulation.setMediaFeaturesOverride`, which Firefox 157 still doesn't have.
_PLAYWRIGHT = "1.64.1"


def _install_playwright(folder: Path) -> None:
    uv = str(Path(sys.executable).with_name("uv"))
    options = ("--python", sys.executable, "--target", folder)
    run_installer(uv, "pip", "install", *options, f"playwright=={_PLAYWRIGHT}")


def main(*command: str) -> int:
    try:
        folder = install_once(f"playwright-{_PLAYWRIGHT}", _install_playwright)
    except UnavailableError as error:
        sys.exit(f"Playwright {_PLAYWRIGHT} is not available: {error}")
    environment = os.environ | {"PYTHONPATH": str(folder), "WARREN_TEST_BROWSER": "firefox"}
    return subprocess.run(command, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
