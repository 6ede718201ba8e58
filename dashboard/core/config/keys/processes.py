"""Records the keys of running processes, so that no process encrypts with a key that another one lacks."""

import logging
import os
import socket
import threading
from collections.abc import Callable

from django.db import DatabaseError

from brokers.core import clock
from dashboard.core.config.keys.fingerprints import list_own_fingerprints
from dashboard.core.config.keys.models import ProcessKeys
from dashboard.core.config.reused_connections import release_connections

logger = logging.getLogger(__name__)

_INTERVAL_S = 10.0
_EXPIRY_MS = 25_000


class KeyReporter(threading.Thread):
    """Keeps this process's `ProcessKeys` row up to date."""

    def __init__(self) -> None:
        super().__init__(name="key reporter", daemon=True)
        self._stopping = threading.Event()
        self._process = f"process {os.getpid()} on {socket.gethostname()}"

    def run(self) -> None:
        self._update_row()
        while not self._stopping.wait(_INTERVAL_S):
            self._update_row()
        self._update_row()

    def stop(self, **_: object) -> None:
        self._stopping.set()
        self.join(timeout=1)

    def _update_row(self) -> None:
        now = clock.now_ms()
        row = ProcessKeys.objects.filter(process=self._process)
        try:
            if self._stopping.is_set():
                row.delete()
            elif not row.update(fingerprints=list_own_fingerprints(), seen_ms=now):
                ProcessKeys.objects.filter(seen_ms__lt=now - clock.DAY_MS).delete()
                ProcessKeys.objects.create(process=self._process, fingerprints=list_own_fingerprints(), seen_ms=now)
        except DatabaseError as error:
            # The health checks report an unavailable database.
            logger.debug("Could not record this process's key fingerprints: %s", error)
        finally:
            release_connections()


def find_running_process(matches: Callable[[list[str]], bool]) -> ProcessKeys | None:
    """Return a running process whose key fingerprints match.

    A recent row may belong to a killed process, so this waits until a matching row is updated or expires.
    """
    first_seen: dict[str, int] = {}
    deadline = clock.monotonic() + _EXPIRY_MS / 1000
    while clock.monotonic() < deadline:
        recent = ProcessKeys.objects.filter(seen_ms__gt=clock.now_ms() - _EXPIRY_MS)
        candidates = [row for row in recent if matches(row.fingerprints)]
        if not candidates:
            break
        for row in candidates:
            if first_seen.setdefault(row.process, row.seen_ms) != row.seen_ms:
                return row
        clock.sleep(_INTERVAL_S / 40)
    return None
