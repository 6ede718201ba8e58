"""Lets a thread pass its database connection on to a later thread. Each request has a thread of its own.

Django has no pool for SQLite, where a new connection raises a small request's CPU time from 10 to 16 ms. Its PostgreSQL
pool makes threads wait when jobs hold every connection, and reports a database that is down, or a wrong password, as a
timeout.
"""

from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from brokers.core import clock

# Per process. An idle SQLite connection holds about 2 MB, and a PostgreSQL one a server process.
MAX_IDLE = 3
# Each connection and when it was opened, by database.
_idle: dict[tuple[Any, ...], list[tuple[Any, float]]] = {}


class ReusedConnections(BaseDatabaseWrapper):
    """A connection is reused until it is older than CONN_MAX_AGE."""

    _opened_at = 0.0

    def get_new_connection(self, conn_params: Any) -> Any:
        idle, is_broken = self._get_idle_connections(), False
        while idle:
            try:
                connection, self._opened_at = idle.pop()
            except IndexError:
                break
            if not is_broken and not self._is_too_old():
                if self.is_responding(connection):
                    return connection
                # The others lead to the same server, and each could take seconds to fail.
                is_broken = True
            connection.close()
        self._opened_at = clock.monotonic()
        return self.open_connection(conn_params)

    def release(self) -> None:
        """Give up this thread's connection, and keep it open for another thread if possible."""
        if self.connection is None:
            return
        idle = self._get_idle_connections()
        if len(idle) >= MAX_IDLE or self._is_too_old() or not self.prepare_for_reuse():
            self.close()
            return
        idle.append((self.connection, self._opened_at))
        self.connection = None

    def open_connection(self, conn_params: Any) -> Any:
        return super().get_new_connection(conn_params)

    def is_responding(self, _connection: Any) -> bool:
        return True

    def prepare_for_reuse(self) -> bool:
        """Return whether another thread can use the connection."""
        return False

    def _get_idle_connections(self) -> list[tuple[Any, float]]:
        return _idle.setdefault(tuple(self.settings_dict[name] for name in ("HOST", "PORT", "NAME", "USER")), [])

    def _is_too_old(self) -> bool:
        max_age_s = self.settings_dict["CONN_MAX_AGE"]
        return max_age_s is not None and clock.monotonic() - self._opened_at >= max_age_s


def release_connections() -> None:
    """Release the connections of a thread that is ending, or that will be idle for a while."""
    for connection in connections.all(initialized_only=True):
        if isinstance(connection, ReusedConnections) and not connection.in_atomic_block:
            connection.release()
