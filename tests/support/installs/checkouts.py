"""Another version of Warren runs with the libraries that it locked."""

import sys
from pathlib import Path

from tests.support.installs.downloads import run_installer


def install_requirements(root: Path) -> None:
    """Raises UnavailableError."""
    run_installer("make", "setup", f"PYTHON={sys.executable}", cwd=root)


def get_python(root: Path) -> str:
    """A copy of this version has no libraries of its own."""
    own = root / ".venv/bin/python"
    return str(own) if own.exists() else sys.executable
