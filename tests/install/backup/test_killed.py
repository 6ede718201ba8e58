"""Tests that an interrupted backup or restore leaves no partial backup and no changed database."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from django.conf import settings

from brokers.metrics.series.models import Snapshot
from dashboard.install.backup.backup_writer import write_backup_file
from tests.install.backup.conftest import use_database
from tests.install.backup.filling import dump_tables

_ROOT = Path(__file__).resolve().parents[3]
# Runs a command and signals itself after the given number of tables is copied.
_ENDING = """
import os, sys, django
django.setup()
from django.core.management import BaseCommand, CommandError, call_command
from dashboard.install.backup import rows
copy_table, left = rows._copy_table, int(sys.argv[2])
def copy(*given):
    global left
    left -= 1
    if left == 0:
        os.kill(os.getpid(), int(sys.argv[1]))
    return copy_table(*given)
rows._copy_table = copy
try:
    call_command(*sys.argv[3:])
except CommandError as error:
    sys.exit(str(error))
"""


def run_and_interrupt(number: int, data_dir: Path, *command: str) -> subprocess.CompletedProcess[str]:
    clean = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    clean["WARREN_SECRET_KEYS"] = " ".join(settings.WARREN_SECRET_KEYS)
    return subprocess.run(
        [sys.executable, "-c", _ENDING, str(number), "25", *command],
        env={**clean, "DJANGO_SETTINGS_MODULE": "dashboard.settings", "WARREN_DATA_DIR": str(data_dir)},
        cwd=_ROOT,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.fixture
def installation(filled: str, tmp_path: Path) -> Path:
    folder = tmp_path / "var"
    folder.mkdir()
    return Path(filled).rename(folder / "warren.sqlite3").parent


@pytest.mark.slow
def test_killed_backup_leaves_only_a_partial_file(installation: Path, tmp_path: Path) -> None:
    done = run_and_interrupt(signal.SIGKILL, installation, "backup", str(tmp_path / "backup"))
    assert done.returncode == -signal.SIGKILL, done.stderr
    (left,) = set(tmp_path.iterdir()) - {installation}
    assert left.suffix == ".part"


@pytest.mark.slow
def test_terminated_backup_leaves_no_files(installation: Path, tmp_path: Path) -> None:
    done = run_and_interrupt(signal.SIGTERM, installation, "backup", str(tmp_path / "backup"))
    assert (done.returncode, done.stderr) == (1, "The backup was not written: the command was interrupted.\n")
    assert list(tmp_path.iterdir()) == [installation]


@pytest.mark.slow
def test_killed_restore_leaves_the_database_unchanged(installation: Path, tmp_path: Path) -> None:
    with use_database(str(installation / "warren.sqlite3")) as here:
        # More than SQLite keeps in memory: half of it is in the file when the process dies.
        Snapshot.objects.filter(pk=1).update(payload=os.urandom(20 << 20))
        write_backup_file(tmp_path / "backup")
        Snapshot.objects.filter(pk=1).update(payload=b"of today")
        before = dump_tables(here)
    done = run_and_interrupt(signal.SIGKILL, installation, "restore", str(tmp_path / "backup"), "--replace")
    assert done.returncode == -signal.SIGKILL, done.stderr
    with use_database(str(installation / "warren.sqlite3")) as here:
        assert dump_tables(here) == before
