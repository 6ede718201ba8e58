"""Making a backup: a file with Warren's tables as they are at one moment."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import BinaryIO

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections, transaction

from dashboard.backup import contents, rows
from dashboard.backup.contents import BackupError
from dashboard.backup.databases import connected, database_name, frozen, new_file, unknown_migrations

_ALIAS = "backup"


def write_file(path: Path) -> dict[str, int]:
    """Make a backup; `path` is there only once it is whole. Return how many rows it has, by table.

    Raises BackupError where something else is at `path`.
    """
    if path.exists() and not (path.is_file() and contents.is_backup(path)):
        raise BackupError(f"{path} already exists and is not a backup. Choose another file.")
    with beside(path) as part:
        counts = _fill(part)
        with part.open("rb") as file:
            os.fsync(file.fileno())
        part.replace(path)
    return counts


def write_stream(stream: BinaryIO) -> dict[str, int]:
    """Write a backup to a stream, by way of a file in the data folder."""
    with in_data_folder() as part:
        counts = _fill(part)
        with part.open("rb") as file:
            shutil.copyfileobj(file, stream)
    return counts


def in_data_folder() -> AbstractContextManager[Path]:
    """Give a file as `beside` does, in the data folder, which may not be there yet."""
    folder = Path(settings.WARREN_DATA_DIR)
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    return beside(folder / "backup")


@contextmanager
def beside(path: Path) -> Iterator[Path]:
    """Give an empty file beside `path` that only its owner can read; remove it after the body, if it is there still."""
    descriptor, name = tempfile.mkstemp(prefix=f"{path.name}.", suffix=".part", dir=path.parent)
    os.close(descriptor)
    try:
        yield Path(name)
    finally:
        Path(name).unlink(missing_ok=True)


def _fill(part: Path) -> dict[str, int]:
    source = connections[DEFAULT_DB_ALIAS]
    where = database_name(source)
    if unknown_migrations(source):
        raise BackupError(
            f"The tables in {where} were created by a newer version of Warren. Back up with that version."
        )
    if not rows.has_rows(source):
        raise BackupError(f"There is no data in {where}. Check that WARREN_DATA_DIR is Warren's data folder.")
    with connected(_ALIAS, new_file(part)) as target, frozen(source):
        models = rows.tables(source)
        rows.make_tables(models, target, like=source)
        with transaction.atomic(using=_ALIAS):
            counts = rows.copy(rows.own(models), DEFAULT_DB_ALIAS, _ALIAS)
    contents.finish(part)
    return counts
