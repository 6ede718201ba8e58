"""Query helpers for tables that grow with history. `python -m benchmarks aged` finds the queries that need them."""

from collections.abc import Collection, Iterator
from itertools import dropwhile
from typing import Any

from django.db import connection
from django.db.models import BooleanField, Func, Model, Q, QuerySet
from django.db.models.expressions import RawSQL
from django.db.models.lookups import In


class Unindexed(Func):
    """A column whose index SQLite must not use, for filtering or for ordering.

    Without statistics, SQLite assumes that an equality matches ten rows. It would read all of a broker's rows instead
    of a short time range, or a whole table to avoid sorting a few rows. PostgreSQL has statistics.
    """

    template = "%(expressions)s"

    def as_sqlite(self, compiler: Any, connection: Any, **extra_context: Any) -> Any:
        return self.as_sql(compiler, connection, template="+%(expressions)s", **extra_context)


class ContainsBytes(Func):
    """Whether a binary column contains a value. Django's `contains` lookup supports only text."""

    template = "pg_catalog.position(%(expressions)s) > 0"
    output_field = BooleanField()

    def as_sqlite(self, compiler: Any, connection: Any, **extra_context: Any) -> Any:
        return self.as_sql(compiler, connection, template="INSTR(%(expressions)s) > 0", **extra_context)


def match_unindexed(field: str, *values: object) -> Q:
    """Match any of the values, and let the query's other conditions or its order choose the index."""
    return Q(In(Unindexed(field), values))


def match_ids(ids: Collection[int]) -> Q:
    """Write primary keys into the query. Django is slow with many parameters, and SQLite limits their number."""
    listed = ",".join(f"{pk:d}" for pk in ids)
    return Q(pk__in=RawSQL(listed, ()) if ids else [])  # noqa: S611 - only integers


def iter_in_pages[Row](rows: QuerySet[Any, Row], size: int) -> Iterator[Row]:
    """Yield ordered, unique rows for a caller that stops early. With `iterator()`, PostgreSQL first reads them all."""
    start = 0
    previous: list[Row] = []
    while True:
        page = list(rows[start : start + size])
        # An insert between two queries moves rows to the next page.
        yield from dropwhile(previous.__contains__, page)
        if len(page) < size:
            return
        previous = page
        start += size
        size = min(4 * size, 10_000)


def list_distinct_values(model: type[Model], column: str, limit: int) -> list[str]:
    """Return the non-empty values of an indexed text column, with one lookup for each. DISTINCT reads all rows."""
    table = model._meta.db_table  # noqa: SLF001 - a public API
    following = f'SELECT MIN("{column}") FROM {table} WHERE "{column}" >'  # noqa: S608 - names from the code
    with connection.cursor() as cursor:
        cursor.execute(
            f"WITH RECURSIVE found(value) AS ({following} '' UNION ALL "  # noqa: S608 - as above
            f"SELECT ({following} value) FROM found WHERE value IS NOT NULL) "
            "SELECT value FROM found WHERE value IS NOT NULL LIMIT %s",
            [limit],
        )
        return [value for (value,) in cursor.fetchall()]
