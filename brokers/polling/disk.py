"""Checks that there is enough disk space to store poll results.

Polling stops before the disk is completely full, so that cleanup and sign-in still work. Each process runs its own
check, because a shared status couldn't be written to a full disk.

If the database is on a separate server, its free space is unknown, so Warren can only report writes that fail.
"""

import logging
import os
import threading
from dataclasses import dataclass
from pathlib import Path

from django.conf import settings
from django.db import DatabaseError, connection

from brokers.core import clock
from brokers.core.disk_full import is_disk_full
from brokers.polling.claims import release_claim_after_own_error

logger = logging.getLogger(__name__)

# SQLite writes every change to its log first, even when reusing free pages. Below this much space, all writes fail.
LOG_BYTES = 8 * 2**20
_LOOKED_FOR_S = 1.0
ON_SERVER = "The database server's disk is full"
REMEDY = "Free up disk space or shorten the retention. Polling will resume automatically."


@dataclass(frozen=True, slots=True)
class DiskSpace:
    """Free space on the database's disk, in bytes.

    - `free`: the free space on the disk, or None if it is unknown (for example, on a database server).
    - `reusable`: the unused space inside the database file, which fills up before the file grows.
    - `least`: the minimum space needed for polling to continue.
    """

    folder: str = ""
    free: int | None = None
    reusable: int = 0
    least: int = 0

    @property
    def is_low(self) -> bool:
        """Whether there is too little space to continue polling."""
        return self.free is not None and (self.free < LOG_BYTES or self.free + self.reusable < self.least)

    @property
    def detail(self) -> str:
        """A warning about low disk space, or "". It reveals the data directory's path, so be careful who sees it."""
        if not self.is_low:
            return ""
        return (
            f"Polling has stopped because the disk for {self.folder} is nearly full "
            f"({_format_mebibytes(self.free or 0)} free; {_format_mebibytes(max(self.least, LOG_BYTES))} is "
            "reserved for cleanup)."
        )


_lock = threading.Lock()
_seen: tuple[float, DiskSpace] | None = None


def get_disk_space() -> DiskSpace:
    """Return the available disk space, cached for one second. May raise DatabaseError."""
    global _seen  # noqa: PLW0603 - one for the process
    with _lock:
        if _seen is not None and clock.monotonic() - _seen[0] < _LOOKED_FOR_S:
            return _seen[1]
    disk = _measure_disk_space()
    with _lock:
        _seen = (clock.monotonic(), disk)
    return disk


def clear_disk_space_cache() -> None:
    global _seen  # noqa: PLW0603 - as above
    with _lock:
        _seen = None


def record_disk_full_error(broker_id: int, token: str, error: DatabaseError, now_ms: int) -> None:
    """If `error` means that the disk is full, try to record it and release the claim on the broker.

    On PostgreSQL this usually works even with a full disk, because the update needs no new space.
    """
    if not is_disk_full(error):
        return
    clear_disk_space_cache()
    try:
        detail = f"{ON_SERVER}, so the latest metrics could not be stored."
        release_claim_after_own_error(broker_id, token, now_ms, "storage", detail, REMEDY)
    except DatabaseError as again:
        logger.error("Broker %s: the storage error could not be recorded either: %s", broker_id, again)


def _measure_disk_space() -> DiskSpace:
    if connection.vendor != "sqlite":
        return DiskSpace()
    folder = Path(str(connection.settings_dict["NAME"])).parent
    try:
        stats = os.statvfs(folder)
    except OSError as error:
        logger.warning("Could not determine the free space in %s: %s", folder, error)
        return DiskSpace()
    free, least = stats.f_bavail * stats.f_frsize, settings.WARREN_LEAST_ROOM_MB * 2**20
    if free >= least:
        return DiskSpace(str(folder), free, 0, least)
    with connection.cursor() as cursor:
        cursor.execute("SELECT freelist_count * page_size FROM pragma_freelist_count(), pragma_page_size()")
        reusable = int(cursor.fetchone()[0])
    return DiskSpace(str(folder), free, reusable, least)


def _format_mebibytes(size: int) -> str:
    return f"{size / 2**20:.0f} MiB"
