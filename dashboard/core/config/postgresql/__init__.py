"""Django's PostgreSQL backend, adapted to work with connection poolers such as PgBouncer in transaction mode."""

from django.db.backends.base.base import BaseDatabaseWrapper


def is_behind_connection_pooler(connection: BaseDatabaseWrapper) -> bool:
    """Return whether the connection goes through a pooler such as PgBouncer.

    A pooler reports a fake backend process ID when a client connects, so this compares the reported ID with
    `pg_backend_pid()`. Raises DatabaseError if the query fails.
    """
    if connection.vendor != "postgresql":
        return False
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        return bool(cursor.fetchone()[0] != connection.connection.info.backend_pid)
