"""Copying all rows of Warren's own tables from one database into another, whichever of the two kinds each is."""

# ruff: noqa: SLF001 - `_meta` and `_base_manager` are Django's documented ways to read models

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from django.core.management.color import no_style
from django.db import DataError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from django.db.models import BinaryField, Field, Model

from dashboard.backup.contents import BackupError
from dashboard.backup.databases import own_labels

# So many rows are in memory at once; those with pictures of a whole broker, or with letters, may be long.
_ROWS, _LONG_ROWS = 1000, 20


def tables(connection: BaseDatabaseWrapper) -> list[type[Model]]:
    """Return the models of all tables, as of the migrations that a database has: it may be of before an update."""
    loader = MigrationLoader(connection)
    return loader.project_state(
        [migration for migration in loader.applied_migrations if migration in loader.graph.nodes]
    ).apps.get_models()


def own(models: Iterable[type[Model]]) -> list[type[Model]]:
    """Return those of Warren's own: what Django keeps of sessions and failed sign-ins means nothing anywhere else."""
    labels = own_labels()
    return [model for model in models if model._meta.app_label in labels]


def make_tables(models: Iterable[type[Model]], connection: BaseDatabaseWrapper, like: BaseDatabaseWrapper) -> None:
    """Make the tables of a new SQLite file, and note the migrations of `like` as applied."""
    with connection.schema_editor() as editor:
        for model in models:
            if model._meta.can_migrate(connection):
                editor.create_model(model)
    recorder = MigrationRecorder(connection)
    recorder.ensure_schema()
    for migration in MigrationRecorder(like).applied_migrations():
        recorder.record_applied(*migration)


def has_rows(connection: BaseDatabaseWrapper) -> bool:
    """Tell whether anything is stored in Warren's own tables, of whichever version they are."""
    starts = tuple(f"{label}_" for label in own_labels())
    with connection.cursor() as cursor:
        names = [name for name in connection.introspection.table_names(cursor) if name.startswith(starts)]
        for name in names:
            cursor.execute(f"SELECT 1 FROM {connection.ops.quote_name(name)} LIMIT 1")  # noqa: S608 - quoted
            if cursor.fetchone():
                return True
    return False


def clear(models: Iterable[type[Model]], connection: BaseDatabaseWrapper) -> None:
    """Delete all rows of some tables."""
    names = [model._meta.db_table for model in models]
    with connection.cursor() as cursor:
        for statement in connection.ops.sql_flush(no_style(), names, allow_cascade=True):
            cursor.execute(statement)


def copy(models: Sequence[type[Model]], source: str, target: str) -> dict[str, int]:
    """Put all rows of one database (an alias) into the empty tables of another; return how many, by table.

    In any order of the tables: what refers to what is looked at when the caller's transaction ends.
    """
    goal = connections[target]
    counts = {model._meta.db_table: _copy_table(model, source, goal) for model in models}
    with goal.cursor() as cursor:
        for statement in goal.ops.sequence_reset_sql(no_style(), models):
            cursor.execute(statement)
    return counts


def _copy_table(model: type[Model], source: str, goal: BaseDatabaseWrapper) -> int:
    fields: Sequence[Field[Any, Any]] = model._meta.concrete_fields
    quote = goal.ops.quote_name
    columns = ", ".join(quote(str(field.column)) for field in fields)
    places = ", ".join(["%s"] * len(fields))
    insert = f"INSERT INTO {quote(model._meta.db_table)} ({columns}) VALUES ({places})"  # noqa: S608 - quoted
    at_once = _LONG_ROWS if any(isinstance(field, BinaryField) for field in fields) else _ROWS
    # In no order: so SQLite reads the table itself and none of its indexes.
    rows = model._base_manager.using(source).order_by().values_list(*(field.attname for field in fields))
    copied = 0
    with goal.cursor() as cursor:
        for batch in _batches(rows.iterator(chunk_size=at_once), at_once):
            ready = [[_stored(*pair, goal) for pair in zip(fields, row, strict=True)] for row in batch]
            try:
                cursor.executemany(insert, ready)
            except DataError as error:
                raise BackupError(
                    f"The target database rejected a value in table {model._meta.db_table}, rows {batch[0][0]} to "
                    f"{batch[-1][0]}: {str(error).splitlines()[0]}. Nothing was changed. Correct the value in the "
                    "source and try again."
                ) from error
            copied += len(batch)
    return copied


def _batches(rows: Iterator[tuple[Any, ...]], most: int) -> Iterator[list[tuple[Any, ...]]]:
    while batch := list(islice(rows, most)):
        yield batch


def _stored(field: Field[Any, Any], value: Any, goal: BaseDatabaseWrapper) -> Any:
    return field.get_db_prep_save(_clean(value) if goal.vendor == "postgresql" else value, goal)


def _clean(value: Any) -> Any:
    """Replace what SQLite stores in a text and PostgreSQL does not: NUL, and halves of characters."""
    if isinstance(value, str):
        return value if value.isprintable() else value.replace("\0", "\ufffd").encode(errors="replace").decode()
    if isinstance(value, dict):
        return {_clean(key): _clean(item) for key, item in value.items()}
    return [_clean(item) for item in value] if isinstance(value, list) else value
