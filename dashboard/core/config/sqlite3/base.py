"""The database wrapper. Django loads it from a module with this name."""

from __future__ import annotations

import sqlite3
from typing import Any
from weakref import WeakSet

from django.db.backends.sqlite3 import base

from brokers.core import clock

# Each idle connection holds about 2 MB.
MAX_IDLE = 3
# By file name.
_idle: dict[str, list[sqlite3.Connection]] = {}


class DatabaseWrapper(base.DatabaseWrapper):
    """A SQLite backend whose threads can pass connections on to each other.

    A new connection parses the whole schema and prepares each statement again, which takes about 5 ms.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._cursors: WeakSet[sqlite3.Cursor] = WeakSet()

    def get_new_connection(self, conn_params: Any) -> Any:
        self._cursors.clear()
        try:
            return _idle[self.settings_dict["NAME"]].pop()
        except LookupError:
            return self._open_connection(conn_params)

    def _open_connection(self, conn_params: Any) -> Any:
        """If two processes switch a new file to WAL mode at once, SQLite fails one without waiting for its timeout."""
        deadline = clock.monotonic() + conn_params.get("timeout", 0)
        while True:
            try:
                return super().get_new_connection(conn_params)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode != sqlite3.SQLITE_BUSY or clock.monotonic() >= deadline:
                    raise
            clock.sleep(0.01)

    def create_cursor(self, name: Any = None) -> Any:
        cursor = super().create_cursor(name)
        self._cursors.add(cursor)
        return cursor

    def release(self) -> None:
        """Give up this thread's connection, keeping it open for another thread if possible."""
        if self.connection is None or self.is_in_memory_db():
            return
        idle = _idle.setdefault(self.settings_dict["NAME"], [])
        if self.connection.in_transaction or len(idle) >= MAX_IDLE:
            self.close()
            return
        # A partly read cursor would keep the connection on an old version of the database.
        for cursor in self._cursors:
            cursor.close()
        idle.append(self.connection)
        self.connection = None
