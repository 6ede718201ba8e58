"""One process at a time gets an installation ready; the others wait, and then find everything done."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from django.conf import settings
from django.db import connection

# Any number will do, as long as nothing else takes it in Warren's database.
_LOCK = 0x57415252454E


@contextmanager
def one_at_a_time(say: Callable[[str], object]) -> Iterator[None]:
    """Run the body while no other process runs one over this data folder or this database.

    `say` is told where another process has to be waited for. The locks end with the process that holds them. Raises
    OSError and DatabaseError.
    """
    with _file(Path(settings.WARREN_DATA_DIR), say), _database(say):
        yield


@contextmanager
def _file(data_dir: Path, say: Callable[[str], object]) -> Iterator[None]:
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
def _database(say: Callable[[str], object]) -> Iterator[None]:
    """Hold a lock of PostgreSQL's own, which processes on other machines see too. An SQLite file has the other one."""
    if connection.vendor != "postgresql":
        yield
        return
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_try_advisory_lock(%s)", [_LOCK])
        if not cursor.fetchone()[0]:
            say("Another process is preparing the database. Waiting for it to finish.")
            cursor.execute("SELECT pg_advisory_lock(%s)", [_LOCK])
    try:
        yield
    finally:
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_advisory_unlock(%s)", [_LOCK])
