"""Keeps `restore --replace` of Warren 1.1 from dropping the encrypted messages, which that release can't see.

On PostgreSQL, 1.1 refuses to restore while a view depends on one of its tables, and prints the view's name. On SQLite,
it keeps the replaced file. The view uses no column, so it doesn't block migrations.
"""

from __future__ import annotations

from django.db import connection

_VIEW = "run_warren_decrypt_archive_first_or_lose_archived_messages"


def create_rollback_guard() -> None:
    if connection.vendor != "postgresql":
        return
    with connection.cursor() as cursor:
        cursor.execute("SELECT to_regclass(%s) IS NULL AND has_schema_privilege(current_schema(), 'CREATE')", [_VIEW])
        if cursor.fetchone()[0]:
            cursor.execute(f"CREATE VIEW {_VIEW} AS SELECT FROM letters_inboxletter WHERE FALSE")


def drop_rollback_guard() -> None:
    with connection.cursor() as cursor:
        cursor.execute(f"DROP VIEW IF EXISTS {_VIEW}")
