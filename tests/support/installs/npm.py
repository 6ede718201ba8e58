"""Installs the locked npm packages of a test program."""

import shutil
import subprocess
from pathlib import Path

from tests.support.installs.downloads import file_lock, skip_unavailable


def install_npm_packages(folder: Path) -> None:
    if shutil.which("npm") is None:
        skip_unavailable("No Node.js and npm.")
    (folder / ".cache").mkdir(exist_ok=True)
    installed, wanted = folder / "node_modules" / "installed.json", (folder / "package-lock.json").read_bytes()
    with file_lock(folder / ".cache" / "install.lock"):
        if not installed.exists() or installed.read_bytes() != wanted:
            subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=folder, check=True)
            installed.write_bytes(wanted)
