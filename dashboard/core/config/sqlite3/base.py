"""The database wrapper. Django loads it from a module with this name."""

from __future__ import annotations

import sqlite3
from typing import Any
from weakref import WeakSet

from django.db.backends.sqlite3 import base

from brokers.core import clock
from dashboard.core.config.reused_connections import ReusedConnections


class DatabaseWrapper(ReusedConnections, base.DatabaseWrapper):
    """A new connection parses the whole schema and prepares each statement again, which takes about 5 ms."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._cursors: WeakSet[sqlite3.Cursor] = WeakSet()

    def open_connection(self, conn_params: Any) -> Any:
        """If two processes switch a new file to WAL mode at once, SQLite fails one without waiting for its timeout."""
        deadline = clock.monotonic() + conn_params.get("timeout", 0)
        while True:
            try:
                return super().open_connection(conn_params)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode != sqlite3.SQLITE_BUSY or clock.monotonic() >= deadline:
                    raise
            clock.sleep(0.01)

    def create_cursor(self, name: Any = None) -> Any:
        cursor = super().create_cursor(name)
        self._cursors.add(cursor)
        return cursor

    def prepare_for_reuse(self) -> bool:
        if self.is_in_memory_db() or self.connection.in_transaction:
            return False
        # A partly read cursor would keep the connection on an old version of the database.
        for cursor in self._cursors:
            cursor.close()
        self._cursors.clear()
        return True

    def close(self) -> None:
        self._cursors.clear()
        super().close()
