"""Defines the backup file format, without using Django.

A backup is an SQLite file that stores a row count and a checksum for each table.
"""

import hashlib
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from brokers.core import clock

# The SQLite application ID ("Wrrn"), and the version of the backup format.
MARK = 0x5772726E
FORMAT = 1
_LIST = "warren_backup"


class BackupError(Exception):
    """Raised when a backup, restore or move fails. No data was changed. The user sees the message."""


class TableSummary(msgspec.Struct, frozen=True):
    """A table's row count, and a checksum of its definition and all rows."""

    rows: int
    sha256: str


class BackupManifest(msgspec.Struct, frozen=True):
    """The summary of each table in a backup, and when the backup was taken (Unix milliseconds).

    `keys` has the fingerprints of the keys that the backup needs. It is empty if the backup doesn't name them.
    """

    taken_ms: int
    tables: dict[str, TableSummary]
    keys: list[str] = []


def finalize_backup(path: Path, keys: list[str]) -> None:
    """Write the row counts and checksums into a backup file, then mark the backup as complete."""
    with closing(sqlite3.connect(path)) as file:
        text = msgspec.json.encode(BackupManifest(clock.now_ms(), _summarize_tables(file), keys)).decode()
        file.execute(f"CREATE TABLE {_LIST} (contents TEXT NOT NULL)")
        file.execute(f"INSERT INTO {_LIST} VALUES (?)", [text])  # noqa: S608 - a name of our own
        file.commit()
        file.execute(f"PRAGMA user_version = {FORMAT}")
        file.execute(f"PRAGMA application_id = {MARK}")


def verify_backup(path: Path) -> BackupManifest:
    """Verify a backup's checksums. Raises BackupError if the file is incomplete, damaged or in a newer format."""
    if not is_backup(path):
        raise BackupError("This file is not a complete Warren backup. If it is compressed, decompress it first.")
    try:
        with closing(sqlite3.connect(build_read_only_uri(path), uri=True)) as file:
            (version,) = file.execute("PRAGMA user_version").fetchone()
            if version > FORMAT:
                raise BackupError("The backup was created by a newer version of Warren. Upgrade Warren first.")
            (text,) = file.execute(f"SELECT contents FROM {_LIST}").fetchone()  # noqa: S608 - a name of our own
            contents = msgspec.json.decode(text, type=BackupManifest)
            tables = _summarize_tables(file)
    except msgspec.MsgspecError as error:
        raise BackupError(_describe_damaged_backup("its table of contents is unreadable")) from error
    except (sqlite3.Error, TypeError, UnicodeError, OverflowError) as error:
        raise BackupError(_describe_damaged_backup(str(error))) from error
    wrong = sorted(name for name in contents.tables | tables if contents.tables.get(name) != tables.get(name))
    if wrong:
        raise BackupError(_describe_damaged_backup(f"checksum mismatch: {', '.join(wrong)}"))
    return contents


def is_backup(path: Path) -> bool:
    """Return whether a file's header marks it as a complete backup. Raises OSError."""
    with path.open("rb") as file:
        start = file.read(100)
    # The application ID is at offset 68. See https://www.sqlite.org/fileformat.html.
    return start.startswith(b"SQLite format 3\0") and start[68:72] == MARK.to_bytes(4, "big")


def build_read_only_uri(path: Path) -> str:
    """Return an SQLite URI that opens a file in immutable mode, so that the folder needn't be writable."""
    return f"{path.resolve().as_uri()}?mode=ro&immutable=1"


def _summarize_tables(file: sqlite3.Connection) -> dict[str, TableSummary]:
    query = "SELECT name, sql FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' AND name != ?"
    return {name: _summarize_table(file, name, sql) for name, sql in file.execute(query, [_LIST]).fetchall()}


def _summarize_table(file: sqlite3.Connection, name: str, definition: str) -> TableSummary:
    digest, rows = hashlib.sha256(definition.encode()), 0
    quoted = name.replace('"', '""')
    for row in file.execute(f'SELECT * FROM "{quoted}" ORDER BY rowid'):  # noqa: S608 - quoted
        digest.update(msgspec.msgpack.encode(row))
        rows += 1
    return TableSummary(rows, digest.hexdigest())


def _describe_damaged_backup(why: str) -> str:
    return (
        f"The backup is damaged or truncated ({why}). Nothing was changed. Copy the file again, or use an older backup."
    )
