"""A backup that was damaged on its way is refused, or holds all the same what was written."""

from __future__ import annotations

import random
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from dashboard.backup import contents
from dashboard.backup.backup_writer import write_file
from dashboard.backup.contents import BackupError
from dashboard.backup.restore import restore_file
from tests.backup.conftest import on
from tests.backup.filling import stored


@pytest.fixture
def backup(filled: str, tmp_path: Path) -> Path:
    with on(filled):
        write_file(tmp_path / "backup")
    return tmp_path / "backup"


def everything(path: Path) -> list[Any]:
    """Read all rows by SQLite alone."""
    with closing(sqlite3.connect(path)) as file:
        tables = file.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table' ORDER BY name").fetchall()
        return [(name, sql, file.execute(f'SELECT * FROM "{name}" NOT INDEXED').fetchall()) for name, sql in tables]


def test_bytes_that_changed(backup: Path) -> None:
    whole, chance, refused = backup.read_bytes(), random.Random(1), list[str]()
    wanted = everything(backup)
    # Most of a small backup is empty tables: aim at pages that hold something, too.
    full = [at for at in range(len(whole)) if whole[at]]
    for _ in range(150):
        at = chance.choice(full)
        backup.write_bytes(whole[:at] + bytes([whole[at] ^ (1 << chance.randrange(8))]) + whole[at + 1 :])
        try:
            contents.check(backup)
        except BackupError as error:
            refused.append(str(error))
        else:
            found = everything(backup)
            assert [one for one in found if one[0] not in _NOT_RESTORED] == [
                one for one in wanted if one[0] not in _NOT_RESTORED
            ], at
    assert len(refused) > 30
    assert all(re.search("is damaged or truncated|not a complete Warren backup|newer version", one) for one in refused)


# SQLite's own numbers, and when the backup was taken.
_NOT_RESTORED = {"sqlite_sequence", "warren_backup"}


def test_files_cut_short(backup: Path, empty: str) -> None:
    whole = backup.read_bytes()
    with on(empty) as here:
        before = stored(here)
        for length in (0, 50, 100, 5000, len(whole) // 2, len(whole) - 4096, len(whole) - 1):
            backup.write_bytes(whole[:length])
            with pytest.raises(BackupError, match=r"is damaged or truncated|not a complete Warren backup"):
                restore_file(backup, replace=True)
        assert stored(here) == before
