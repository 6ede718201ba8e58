"""Tests that a damaged backup is either rejected or still has all its data."""

import random
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from dashboard.install.backup import contents
from dashboard.install.backup.backup_writer import write_backup_file
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.restore import restore_backup_from_file
from tests.install.backup.conftest import use_database
from tests.install.backup.filling import dump_tables

pytestmark = pytest.mark.gate

# SQLite's own numbers, and when the backup was taken.
_NOT_RESTORED = {"sqlite_sequence", "warren_backup"}


@pytest.fixture
def backup(filled: str, tmp_path: Path) -> Path:
    with use_database(filled):
        write_backup_file(tmp_path / "backup")
    return tmp_path / "backup"


def read_all_rows(path: Path) -> list[Any]:
    """Read all rows that a restore uses, with plain SQLite."""
    with closing(sqlite3.connect(path)) as file:
        tables = file.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table' ORDER BY name").fetchall()
        restored = [(name, sql) for name, sql in tables if name not in _NOT_RESTORED]
        return [(name, sql, file.execute(f'SELECT * FROM "{name}" NOT INDEXED').fetchall()) for name, sql in restored]


@pytest.mark.slow
def test_bit_flips_are_detected_or_harmless(backup: Path) -> None:
    whole, chance, refused = backup.read_bytes(), random.Random(1), list[str]()
    wanted = read_all_rows(backup)
    # Most of a small backup is empty tables: aim at pages that hold something, too.
    full = [at for at in range(len(whole)) if whole[at]]
    for _ in range(150):
        at = chance.choice(full)
        backup.write_bytes(whole[:at] + bytes([whole[at] ^ (1 << chance.randrange(8))]) + whole[at + 1 :])
        try:
            contents.verify_backup(backup)
        except BackupError as error:
            refused.append(str(error))
        else:
            assert read_all_rows(backup) == wanted, at
    assert len(refused) > 30
    assert all(re.search("is damaged or truncated|not a complete Warren backup|newer version", one) for one in refused)


def test_truncated_backup_is_rejected(backup: Path, empty: str) -> None:
    whole = backup.read_bytes()
    with use_database(empty) as here:
        before = dump_tables(here)
        for length in (0, 50, 100, 5000, len(whole) // 2, len(whole) - 4096, len(whole) - 1):
            backup.write_bytes(whole[:length])
            with pytest.raises(BackupError, match=r"is damaged or truncated|not a complete Warren backup"):
                restore_backup_from_file(backup, replace=True)
        assert dump_tables(here) == before
