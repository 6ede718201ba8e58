"""Another version of Warren runs with the libraries that it locked."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.support.installs.downloads import run_installer

_ROOT = Path(__file__).resolve().parents[3]


def install_requirements(root: Path) -> None:
    """Raises UnavailableError."""
    run_installer("make", "setup", f"PYTHON={sys.executable}", cwd=root)


def get_python(root: Path) -> str:
    return sys.executable if root == _ROOT else str(root / ".venv/bin/python")
