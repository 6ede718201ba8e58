"""Runs the plain SQL queries that look for due work. Building one with the ORM costs more than running all of them."""

from collections.abc import Sequence

from django.db import connection
from django.db.models import Model


def build_due_query(model: type[Model], where: str = "TRUE", column: str = "1") -> str:
    """`where` can use `%(now)s`, the Unix time in milliseconds."""
    return f"SELECT {column} FROM {model._meta.db_table} WHERE {where}"  # noqa: S608, SLF001 - no user input


def find_queries_with_rows(queries: Sequence[str], now_ms: int) -> list[bool]:
    """Return whether each query has a row. Raises DatabaseError."""
    if not queries:
        return []
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT {', '.join(f'EXISTS ({query})' for query in queries)}", {"now": now_ms})
        return [bool(found) for found in cursor.fetchone()]


def has_rows(query: str, now_ms: int) -> bool:
    return find_queries_with_rows([query], now_ms)[0]
