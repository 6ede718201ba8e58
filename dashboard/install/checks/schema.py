"""Compares the database's tables with this version's models."""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import lru_cache

from django.apps import apps
from django.db import connection

# Each row has a table, a column, and whether an INSERT must set that column. Django's introspection would need several
# queries per table, and would wait for the locks of a running migration.
_COLUMNS = {
    "sqlite": """
        SELECT tables.name, columns.name, columns."notnull" AND columns.dflt_value IS NULL
        FROM sqlite_master AS tables, pragma_table_info(tables.name) AS columns
        WHERE tables.type = 'table'
    """,
    "postgresql": """
        SELECT relname, attname, attnotnull AND NOT atthasdef AND attidentity = ''
        FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid
        WHERE relkind IN ('r', 'p') AND relnamespace <> 'pg_catalog'::regnamespace
            AND pg_table_is_visible(pg_class.oid) AND attnum > 0 AND NOT attisdropped
    """,
}
# Changes with any table or column. In PostgreSQL, `xmin` is the transaction that wrote a row, and IDs below 16384
# belong to built-in tables.
_SCHEMA_VERSION = {
    "sqlite": "PRAGMA schema_version",
    "postgresql": """
        SELECT (SELECT SUM(xmin::text::bigint) FROM pg_class WHERE oid >= 16384),
            (SELECT SUM(xmin::text::bigint) FROM pg_attribute WHERE attrelid >= 16384)
    """,
}


def find_schema_conflict() -> str:
    """Describe a table or column that would fail this version's queries, or return "". Raises DatabaseError."""
    with connection.cursor() as cursor:
        cursor.execute(_SCHEMA_VERSION[connection.vendor])
        version = connection.settings_dict["NAME"], *cursor.fetchone()
    # A transaction that is rolled back frees its version for another change.
    return next(_iter_conflicts(), "") if connection.in_atomic_block else _find_conflict_cached(version)


@lru_cache(maxsize=1)
def _find_conflict_cached(_version: tuple[object, ...]) -> str:
    return next(_iter_conflicts(), "")


def _iter_conflicts() -> Iterator[str]:
    tables: dict[str, dict[str, bool]] = defaultdict(dict)
    with connection.cursor() as cursor:
        cursor.execute(_COLUMNS[connection.vendor])
        for table, column, is_required in cursor.fetchall():
            tables[table][column] = is_required
    for model in apps.get_models(include_auto_created=True):
        if not model._meta.can_migrate(connection):
            continue
        table = model._meta.db_table
        if table not in tables:
            yield f"table {table} is missing"
            continue
        used = {str(field.column) for field in model._meta.local_concrete_fields}
        for column in sorted(used - tables[table].keys()):
            yield f"column {table}.{column} is missing"
        for column, is_required in tables[table].items():
            if is_required and column not in used:
                yield f"unknown column {table}.{column} requires a value"
