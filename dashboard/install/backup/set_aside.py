"""Holds rows in a temporary table while their own table is replaced, without loading or decrypting them."""

# ruff: noqa: SLF001, S608 - `_meta` is Django's documented way to read models, and all names are our own

from collections.abc import Iterable, Mapping
from itertools import batched

from django.db import connection
from django.db.models import Model

from dashboard.install.backup.rows import advance_sequences

_BATCH = 500


class SetAsideRows:
    """A copy of the rows whose `column` is in `ids`. Use it inside one transaction."""

    def __init__(self, model: type[Model], column: str, ids: Iterable[int]) -> None:
        self._model = model
        self._table = model._meta.db_table
        self._copy = f"kept_{self._table}"
        with connection.cursor() as cursor:
            cursor.execute(f"CREATE TEMPORARY TABLE {self._copy} AS SELECT * FROM {self._table} WHERE 1 = 0")
            for batch in batched(ids, _BATCH, strict=False):
                places = ", ".join(["%s"] * len(batch))
                cursor.execute(
                    f"INSERT INTO {self._copy} SELECT * FROM {self._table} WHERE {column} IN ({places})", batch
                )

    def insert(self, **expressions: str) -> int:
        """Append the rows, and return what was added to each ID. `expressions` has the SQL for changed columns."""
        columns = [str(field.column) for field in self._model._meta.concrete_fields]
        quote = connection.ops.quote_name
        with connection.cursor() as cursor:
            cursor.execute(f"SELECT (SELECT max(id) FROM {self._table}) + 1 - (SELECT min(id) FROM {self._copy})")
            offset: int = max(0, cursor.fetchone()[0] or 0)
            expressions["id"] = f"id + {offset}"
            values = ", ".join(expressions.get(column, quote(column)) for column in columns)
            cursor.execute(
                f"INSERT INTO {self._table} ({', '.join(map(quote, columns))}) SELECT {values} FROM {self._copy}"
            )
            cursor.execute(f"DROP TABLE {self._copy}")
        advance_sequences([self._model], connection)
        return offset


def build_mapping_sql(column: str, ids: Mapping[int, int]) -> str:
    """Return an expression that replaces these IDs in a column."""
    cases = " ".join(f"WHEN {old:d} THEN {new:d}" for old, new in ids.items() if old != new)
    return f"CASE {column} {cases} ELSE {column} END" if cases else column
