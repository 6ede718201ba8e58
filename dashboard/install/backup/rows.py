"""Copies the rows of Warren's tables between databases, each of which can be SQLite or PostgreSQL."""

# ruff: noqa: SLF001 - `_meta` and `_base_manager` are Django's documented ways to read models

from collections.abc import Iterable, Sequence
from itertools import batched
from typing import Any

from django.core.management.color import no_style
from django.db import DEFAULT_DB_ALIAS, DataError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from django.db.models import BinaryField, Field, Model

from brokers.core.nul_characters import replace_nul_characters
from brokers.messages.content.models import MaskingRule
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.databases import get_backup_app_labels

# The batch sizes. Rows with binary fields, such as broker snapshots and messages, can be large.
_ROWS, _LONG_ROWS = 1000, 20


def get_models_from_applied_migrations(connection: BaseDatabaseWrapper) -> list[type[Model]]:
    """Return the historical models that match a database's applied migrations."""
    loader = MigrationLoader(connection)
    return loader.project_state(
        [migration for migration in loader.applied_migrations if migration in loader.graph.nodes]
    ).apps.get_models()


def select_models_to_back_up(models: Iterable[type[Model]]) -> list[type[Model]]:
    """Return the models that belong in a backup. Sessions and failed sign-ins are excluded."""
    labels = get_backup_app_labels()
    return [model for model in models if model._meta.app_label in labels]


def create_tables(
    models: Iterable[type[Model]], connection: BaseDatabaseWrapper, migrations: Iterable[tuple[str, str]]
) -> None:
    """Create the models' tables in an empty database, and record `migrations` as applied."""
    with connection.schema_editor() as editor:
        for model in models:
            if model._meta.can_migrate(connection):
                editor.create_model(model)
    recorder = MigrationRecorder(connection)
    recorder.ensure_schema()
    for migration in migrations:
        recorder.record_applied(*migration)


def has_rows(connection: BaseDatabaseWrapper) -> bool:
    """This works with any schema version. Masking rules don't count, because a new database already has some."""
    starts = tuple(f"{label}_" for label in get_backup_app_labels())
    with connection.cursor() as cursor:
        names = [name for name in connection.introspection.table_names(cursor) if name.startswith(starts)]
        for name in set(names) - {MaskingRule._meta.db_table}:
            cursor.execute(f"SELECT 1 FROM {connection.ops.quote_name(name)} LIMIT 1")  # noqa: S608 - quoted
            if cursor.fetchone():
                return True
    return False


def clear_tables(models: Iterable[type[Model]], connection: BaseDatabaseWrapper) -> None:
    names = [model._meta.db_table for model in models]
    with connection.cursor() as cursor:
        for statement in connection.ops.sql_flush(no_style(), names, allow_cascade=True):
            cursor.execute(statement)


def copy_tables(models: Sequence[type[Model]], source: str, target: str) -> dict[str, int]:
    """Copy all rows from `source` into the empty tables of `target`, and return each table's row count.

    `source` and `target` are database aliases. The models can be in any order, because foreign keys aren't checked
    until the caller's transaction commits.
    """
    goal = connections[target]
    counts = {model._meta.db_table: _copy_table(model, source, goal) for model in models}
    advance_sequences(models, goal)
    return counts


def advance_sequences(models: Iterable[type[Model]], connection: BaseDatabaseWrapper) -> None:
    """Make new IDs continue after the existing rows. SQLite does this by itself.

    A sequence is never set back, because PostgreSQL wouldn't undo that if the transaction failed.
    """
    if connection.vendor != "postgresql":
        return
    with connection.cursor() as cursor:
        for model in models:
            if field := model._meta.auto_field:
                table = connection.ops.quote_name(model._meta.db_table)
                highest = f"SELECT max({field.column}) FROM {table}"  # noqa: S608 - names of our own
                cursor.execute(
                    f"SELECT setval(seq::regclass, greatest(pg_sequence_last_value(seq::regclass), ({highest}))) "  # noqa: S608
                    "FROM pg_get_serial_sequence(%s, %s) AS seq",
                    [table, field.column],
                )


def insert_rows(model: type[Model], values: Sequence[dict[str, Any]]) -> None:
    """Insert rows as `QuerySet.values` returns them. Unlike `bulk_create`, this keeps `auto_now_add` times."""
    if values:
        fields = [field for field in model._meta.concrete_fields if field.attname in values[0] or not field.primary_key]
        rows = (tuple(row.get(field.attname, field.get_default()) for field in fields) for row in values)
        _insert_batches(model, fields, batched(rows, _ROWS, strict=False), connections[DEFAULT_DB_ALIAS])


def _copy_table(model: type[Model], source: str, goal: BaseDatabaseWrapper) -> int:
    fields: Sequence[Field[Any, Any]] = model._meta.concrete_fields
    at_once = _LONG_ROWS if any(isinstance(field, BinaryField) for field in fields) else _ROWS
    # Without ordering, SQLite reads the table directly instead of an index.
    rows = model._base_manager.using(source).order_by().values_list(*(field.attname for field in fields))
    return _insert_batches(model, fields, batched(rows.iterator(chunk_size=at_once), at_once, strict=False), goal)


def _insert_batches(
    model: type[Model], fields: Sequence[Field[Any, Any]], batches: Iterable[Sequence[Any]], goal: BaseDatabaseWrapper
) -> int:
    quote = goal.ops.quote_name
    columns = ", ".join(quote(str(field.column)) for field in fields)
    places = ", ".join(["%s"] * len(fields))
    insert = f"INSERT INTO {quote(model._meta.db_table)} ({columns}) VALUES ({places})"  # noqa: S608 - quoted
    copied = 0
    with goal.cursor() as cursor:
        for batch in batches:
            ready = [
                [_prepare_value_for_insert(*pair, goal) for pair in zip(fields, row, strict=True)] for row in batch
            ]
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


def _prepare_value_for_insert(field: Field[Any, Any], value: Any, goal: BaseDatabaseWrapper) -> Any:
    return field.get_db_prep_save(_sanitize_for_postgresql(value) if goal.vendor == "postgresql" else value, goal)


def _sanitize_for_postgresql(value: Any) -> Any:
    """Replace NUL characters and lone surrogates, which SQLite accepts but PostgreSQL rejects."""
    if isinstance(value, str):
        return value if value.isprintable() else replace_nul_characters(value).encode(errors="replace").decode()
    if isinstance(value, dict):
        return {_sanitize_for_postgresql(key): _sanitize_for_postgresql(item) for key, item in value.items()}
    return [_sanitize_for_postgresql(item) for item in value] if isinstance(value, list) else value
