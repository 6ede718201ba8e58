"""The database wrapper. Django loads it from a module with this name."""

import sqlite3
from typing import Any, Self
from weakref import WeakSet

from django.db.backends.sqlite3 import base, schema

from brokers.core import clock
from dashboard.core.config.reused_connections import ReusedConnections


class SchemaEditor(schema.DatabaseSchemaEditor):
    """Keeps each table's last ID. Django alters a table by copying its rows, so deleted rows' IDs would return."""

    def __enter__(self) -> Self:
        super().__enter__()
        self._last_ids = self._load_last_ids()
        return self

    def __exit__(self, exc_type: Any, exc_value: Any, traceback: Any) -> None:
        if exc_type is None and not self.collect_sql:
            for table, last_id in self._load_last_ids().items():
                if last_id < self._last_ids.get(table, 0):
                    self.execute("UPDATE sqlite_sequence SET seq = %s WHERE name = %s", [self._last_ids[table], table])
        super().__exit__(exc_type, exc_value, traceback)

    def _load_last_ids(self) -> dict[str, int]:
        with self.connection.cursor() as cursor:
            if not cursor.execute("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'").fetchone():
                return {}
            return dict(cursor.execute("SELECT name, seq FROM sqlite_sequence").fetchall())


class DatabaseWrapper(ReusedConnections, base.DatabaseWrapper):
    """A new connection parses the whole schema and prepares each statement again, which takes about 5 ms."""

    SchemaEditorClass = SchemaEditor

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
