"""A lock that lets only one process at a time prepare an installation."""

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from django.conf import settings
from django.db import connection
from django.db.backends.base.base import BaseDatabaseWrapper

from brokers.core import clock

# An arbitrary advisory lock ID. Nothing else in Warren's database may use it.
_LOCK = 0x57415252454E
_RETRY_S = 0.25


@contextmanager
def hold_installation_lock(say: Callable[[str], object]) -> Iterator[None]:
    """Lock the data folder and the database, so that only one process at a time prepares the installation.

    If another process holds a lock, call `say` with a status message and wait. The locks are released when the block
    ends or the process exits. Can raise OSError or DatabaseError.
    """
    with _hold_file_lock(Path(settings.WARREN_DATA_DIR), say), _hold_database_lock(say):
        yield


@contextmanager
def _hold_file_lock(data_dir: Path, say: Callable[[str], object]) -> Iterator[None]:
    data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(data_dir / "prepare.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"Another process is preparing {data_dir}. Waiting for it to finish.")
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def _hold_database_lock(say: Callable[[str], object]) -> Iterator[None]:
    """Hold a PostgreSQL advisory lock, which also blocks processes on other machines. Does nothing on SQLite.

    Connection poolers don't preserve session-level locks, so this takes a transaction-level lock. A separate connection
    keeps that transaction open.
    """
    if connection.vendor != "postgresql":
        yield
        return
    with closing(connection.copy()) as holder:
        holder.set_autocommit(False)
        if not _try_to_acquire_advisory_lock(holder):
            say("Another process is preparing the database. Waiting for it to finish.")
            while not _try_to_acquire_advisory_lock(holder):
                clock.sleep(_RETRY_S)
        try:
            yield
        finally:
            holder.rollback()


def _try_to_acquire_advisory_lock(holder: BaseDatabaseWrapper) -> bool:
    with holder.cursor() as cursor:
        cursor.execute("SET LOCAL idle_in_transaction_session_timeout = 0")
        cursor.execute("SELECT pg_try_advisory_xact_lock(%s)", [_LOCK])
        is_locked = bool(cursor.fetchone()[0])
    if not is_locked:
        # Waiting inside the transaction would occupy a pool connection that the lock's holder may need.
        holder.rollback()
    return is_locked
