"""Makes database commits survive a power failure.

This ensures that an archived message is on disk before it is removed from the broker.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import connection

# The lowest SQLite `PRAGMA synchronous` level at which every commit waits for the disk.
_FULL = 2


@contextmanager
def durable_commits() -> Iterator[None]:
    """Make SQLite flush every commit in the `with` block to disk, as PostgreSQL does by default.

    This affects only the current thread. Blocks can be nested, but the outermost one must not be inside a transaction.
    """
    before = _get_sqlite_synchronous_pragma()
    if before is None or before >= _FULL:
        yield
        return
    _set_sqlite_synchronous_pragma(_FULL)
    try:
        yield
    finally:
        _set_sqlite_synchronous_pragma(before)


def require_postgresql_flush() -> None:
    """Make the current transaction wait for the disk, even on a server that is tuned not to."""
    if connection.vendor == "postgresql":
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT set_config('synchronous_commit', 'on', TRUE) "
                "WHERE current_setting('synchronous_commit') = 'off'"
            )


def _get_sqlite_synchronous_pragma() -> int | None:
    """Return SQLite's `synchronous` setting, or None for other databases."""
    if connection.vendor != "sqlite":
        return None
    with connection.cursor() as cursor:
        return int(cursor.execute("PRAGMA synchronous").fetchone()[0])


def _set_sqlite_synchronous_pragma(level: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute(f"PRAGMA synchronous={level}")
