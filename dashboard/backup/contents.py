"""What makes an SQLite file a whole backup: its mark, and a count and a checksum for each table. No Django."""

from __future__ import annotations

import hashlib
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import msgspec

# How SQLite files say what they are ("Wrrn"), and the version of what this module writes.
MARK = 0x5772726E
FORMAT = 1
_LIST = "warren_backup"


class BackupError(Exception):
    """It was not done, and nothing was changed. The message is a sentence for the person."""


class Table(msgspec.Struct, frozen=True):
    """What a table holds; `sha256` is over its definition and all rows."""

    rows: int
    sha256: str


class Contents(msgspec.Struct, frozen=True):
    """What a whole backup holds, by table, and when it was taken (Unix milliseconds)."""

    taken_ms: int
    tables: dict[str, Table]


def finish(path: Path) -> None:
    """Write into the file what it holds, and last of all the mark of a whole backup."""
    with closing(sqlite3.connect(path)) as file:
        text = msgspec.json.encode(Contents(time.time_ns() // 1_000_000, _tables(file))).decode()
        file.execute(f"CREATE TABLE {_LIST} (contents TEXT NOT NULL)")
        file.execute(f"INSERT INTO {_LIST} VALUES (?)", [text])  # noqa: S608 - a name of our own
        file.commit()
        file.execute(f"PRAGMA user_version = {FORMAT}")
        file.execute(f"PRAGMA application_id = {MARK}")


def check(path: Path) -> Contents:
    """Read the whole file and return what it holds. Raises BackupError where it is no whole backup."""
    if not is_backup(path):
        raise BackupError("This file is not a complete Warren backup.")
    try:
        with closing(sqlite3.connect(address(path), uri=True)) as file:
            (version,) = file.execute("PRAGMA user_version").fetchone()
            if version > FORMAT:
                raise BackupError("The backup was created by a newer version of Warren. Upgrade Warren first.")
            (text,) = file.execute(f"SELECT contents FROM {_LIST}").fetchone()  # noqa: S608 - a name of our own
            contents = msgspec.json.decode(text, type=Contents)
            tables = _tables(file)
    except (sqlite3.Error, msgspec.MsgspecError, TypeError, UnicodeError, OverflowError) as error:
        raise BackupError(_damaged(str(error))) from error
    wrong = sorted(name for name in contents.tables | tables if contents.tables.get(name) != tables.get(name))
    if wrong:
        raise BackupError(_damaged(f"checksum mismatch: {', '.join(wrong)}"))
    return contents


def is_backup(path: Path) -> bool:
    """Tell by its first bytes whether a file is a backup that was finished. Raises OSError."""
    with path.open("rb") as file:
        start = file.read(100)
    # https://www.sqlite.org/fileformat.html: the application's id stands at 68.
    return start.startswith(b"SQLite format 3\0") and start[68:72] == MARK.to_bytes(4, "big")


def address(path: Path) -> str:
    """Return how SQLite opens a file that nobody may change, also where its folder can't be written to."""
    return f"{path.resolve().as_uri()}?mode=ro&immutable=1"


def _tables(file: sqlite3.Connection) -> dict[str, Table]:
    query = "SELECT name, sql FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' AND name != ?"
    return {name: _summed(file, name, sql) for name, sql in file.execute(query, [_LIST]).fetchall()}


def _summed(file: sqlite3.Connection, name: str, definition: str) -> Table:
    digest, rows = hashlib.sha256(definition.encode()), 0
    quoted = name.replace('"', '""')
    for row in file.execute(f'SELECT * FROM "{quoted}" ORDER BY rowid'):  # noqa: S608 - quoted
        digest.update(msgspec.msgpack.encode(row))
        rows += 1
    return Table(rows, digest.hexdigest())


def _damaged(why: str) -> str:
    return (
        f"The backup is damaged or truncated ({why}). Nothing was changed. Copy the file again, or use an older backup."
    )
