"""Checks whether an archive has changed since it was indexed. The check runs twice a second, so it uses raw SQL."""

from __future__ import annotations

from django.db import connection


def has_changed_archives(_now_ms: int) -> bool:
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1 FROM letters_scan WHERE changes > indexed_changes AND expires_ms > 0 LIMIT 1")
        return cursor.fetchone() is not None
