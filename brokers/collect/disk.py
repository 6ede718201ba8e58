"""Whether there is room to store what polls bring, and what is said where there is none.

Polling stops while some room is left: compaction and roll-ups need a little to free a lot, and people must still be
able to sign in. It is told from the disk itself and not from a row, since a full disk takes no row; every process sees
the same, without a word between them. Of a database on a server only the server knows; there a poll that could not be
stored says so (`unstored`).
"""

from __future__ import annotations

import logging
import os
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from django.conf import settings
from django.db import DatabaseError, connection

from brokers.collect.claims import release_unstored
from brokers.disk_full import is_full

logger = logging.getLogger(__name__)

# SQLite writes what changes into its log first, also where it overwrites free pages: below this nothing goes any more.
LOG_BYTES = 8 * 2**20
_LOOKED_FOR_S = 1.0
ON_SERVER = "The database server's disk is full"
REMEDY = "Free up disk space or shorten the retention. Polling will resume automatically."


@dataclass(frozen=True, slots=True)
class DiskRoom:
    """Room where the database lies. Bytes; `free` is None where it is not known: the database is on a server.

    `reusable` is room within the database's own file, which it fills before it grows. `least`: below it polling stops.
    """

    folder: str = ""
    free: int | None = None
    reusable: int = 0
    least: int = 0

    @property
    def short(self) -> bool:
        """There is too little to go on."""
        return self.free is not None and (self.free < LOG_BYTES or self.free + self.reusable < self.least)

    @property
    def sentence(self) -> str:
        """What is the matter, for those who may know where the data lies; blank where there is room."""
        if not self.short:
            return ""
        return (
            f"Polling has stopped because the disk for {self.folder} is nearly full "
            f"({_megabytes(self.free or 0)} free; {_megabytes(max(self.least, LOG_BYTES))} is reserved for cleanup)."
        )


_lock = threading.Lock()
_seen: tuple[float, DiskRoom] | None = None


def room() -> DiskRoom:
    """Return how much room there is, as of a second ago at most. Raises DatabaseError."""
    global _seen  # noqa: PLW0603 - one for the process
    with _lock:
        if _seen is not None and time.monotonic() - _seen[0] < _LOOKED_FOR_S:
            return _seen[1]
    disk = _look()
    with _lock:
        _seen = (time.monotonic(), disk)
    return disk


def forget() -> None:
    """Look anew next time."""
    global _seen  # noqa: PLW0603 - as above
    with _lock:
        _seen = None


def unstored(broker_id: int, token: str, error: DatabaseError, now_ms: int) -> None:
    """Take note that a poll could not be stored for want of room, where even so small a row can be written.

    On PostgreSQL it mostly can: an update finds room in a page that is there. The claim ends with it.
    """
    if not is_full(error):
        return
    forget()
    try:
        sentence = f"{ON_SERVER}, so the latest metrics could not be stored."
        release_unstored(broker_id, token, now_ms, "storage", sentence, REMEDY)
    except DatabaseError as again:
        logger.error("Broker %s: the storage error could not be recorded either: %s", broker_id, again)


def _look() -> DiskRoom:
    if connection.vendor != "sqlite":
        return DiskRoom()
    folder = Path(str(connection.settings_dict["NAME"])).parent
    try:
        stats = os.statvfs(folder)
    except OSError as error:
        logger.warning("Could not determine the free space in %s: %s", folder, error)
        return DiskRoom()
    free, least = stats.f_bavail * stats.f_frsize, settings.WARREN_LEAST_ROOM_MB * 2**20
    if free >= least:
        return DiskRoom(str(folder), free, 0, least)
    with connection.cursor() as cursor:
        cursor.execute("SELECT freelist_count * page_size FROM pragma_freelist_count(), pragma_page_size()")
        reusable = int(cursor.fetchone()[0])
    return DiskRoom(str(folder), free, reusable, least)


def _megabytes(size: int) -> str:
    return f"{size / 2**20:.0f} MiB"
