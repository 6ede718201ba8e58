"""Commits that outlive a power cut: a letter may leave its broker only when ours is surely on disk."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import connection

# SQLite's `PRAGMA synchronous`: from here on every commit waits for the disk.
_FULL = 2


@contextmanager
def durable() -> Iterator[None]:
    """Have SQLite wait for the disk at every commit of this thread. PostgreSQL does so by itself.

    Uses can be nested. Only the outermost has to stand outside of a transaction.
    """
    before = _synchronous()
    if before is None or before >= _FULL:
        yield
        return
    _set(_FULL)
    try:
        yield
    finally:
        _set(before)


def _synchronous() -> int | None:
    """Return SQLite's setting, None for another database."""
    if connection.vendor != "sqlite":
        return None
    with connection.cursor() as cursor:
        return int(cursor.execute("PRAGMA synchronous").fetchone()[0])


def _set(level: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute(f"PRAGMA synchronous={level}")
