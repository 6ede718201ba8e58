"""The database wrapper. Django loads it from a module with this name."""

from typing import Any, ClassVar
from weakref import WeakSet

import psycopg
from django.db.backends.postgresql import base
from django.db.backends.utils import CursorWrapper
from psycopg.pq import TransactionStatus

from dashboard.core.config.postgresql import is_behind_connection_pooler
from dashboard.core.config.reused_connections import ReusedConnections


class DatabaseWrapper(ReusedConnections, base.DatabaseWrapper):
    """A PostgreSQL backend that avoids server-side cursors when a connection pooler would break them.

    They only break outside transactions. Django's DISABLE_SERVER_SIDE_CURSORS would turn them off inside transactions
    too, where backups need them to stream large tables.
    """

    # By host and port, so that the result outlives the connection.
    _pooled: ClassVar[dict[tuple[str, str], bool]] = {}

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._server_cursors: WeakSet[psycopg.ServerCursor[Any]] = WeakSet()

    def chunked_cursor(self) -> CursorWrapper:
        if self.in_atomic_block or not self._is_behind_pooler():
            cursor = super().chunked_cursor()
            self._server_cursors.add(cursor.cursor)
            return cursor
        return self.cursor()

    def is_responding(self, connection: Any) -> bool:
        try:
            connection.execute("")
        except psycopg.Error:
            return False
        return True

    def prepare_for_reuse(self) -> bool:
        is_idle = self.connection.info.transaction_status == TransactionStatus.IDLE
        # A partly read cursor stays open on the server, and the next thread would use its name again.
        return bool(is_idle and self.connection.autocommit and all(cursor.closed for cursor in self._server_cursors))

    def _is_behind_pooler(self) -> bool:
        server = (self.settings_dict["HOST"], self.settings_dict["PORT"])
        if server not in self._pooled:
            self._pooled[server] = is_behind_connection_pooler(self)
        return self._pooled[server]
