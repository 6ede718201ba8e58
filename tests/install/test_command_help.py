"""Command-line help lists Warren's own commands and creates no files."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.install.command_help import COMMANDS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["--version"], "Warren 1."),
        (["--help"], "replay dead-lettered messages"),
        (["replay", "--help"], "--to-queue"),
        (["up", "--help"], "WARREN_PORT"),
    ],
)
def test_help_creates_no_data_folder(tmp_path: Path, arguments: list[str], says: str) -> None:
    folder = tmp_path / "data"
    done = subprocess.run(
        [sys.executable, str(BASE_DIR / "manage.py"), *arguments],
        env={**os.environ, "WARREN_DATA_DIR": str(folder)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert says in done.stdout
    assert not folder.exists()


def test_every_command_is_listed() -> None:
    files = (BASE_DIR / "dashboard" / "management" / "commands").glob("[!_]*.py")
    assert {name for names in COMMANDS.values() for name in names} == {file.stem for file in files} - {"migrate"}
