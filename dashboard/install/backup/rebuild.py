"""Prepares a damaged database, or one from a newer version, for a restore.

Its rows can't be replaced in place. The tables that a restore keeps data from are copied into a new database with this
version's schema, which replaces the old one only if the restore succeeds.
"""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from allauth.mfa.models import Authenticator
from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.recorder import MigrationRecorder
from django.db.models import SET_NULL, Sum

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.models import (
    ArchivedMessage,
    ArchiveKey,
    ArchiveSegment,
    ArchiveSettings,
    DroppedCopies,
    LedgerBatch,
    Reason,
)
from brokers.messages.store.storage import get_messages_with_content
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.second_factor.models import CodeAttempts
from dashboard.accounts.sso.models import Identity
from dashboard.install.backup import access_items, rows
from dashboard.install.backup.audit_merge import ENTRY_DETAILS
from dashboard.install.backup.backup_writer import create_temp_file_in_data_folder, create_temp_file_next_to
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.databases import (
    build_writable_sqlite_settings,
    describe_database,
    is_corruption,
    open_temporary_connection,
    switch_default_database,
)
from dashboard.install.backup.models import RolledBackAccess
from dashboard.install.empty_database import create_schema
from dashboard.install.schema import list_unapplied_migrations, list_unknown_migrations
from dashboard.install.upgrade import apply_migrations

_ALIAS = "salvage"
# These only describe the stored messages, so losing them needs no flag.
_OPTIONAL: tuple[Any, ...] = (Job, LedgerBatch, DroppedCopies, ArchiveSettings)
# Each model comes after the models that it refers to.
_SALVAGED: tuple[Any, ...] = (
    *(Broker, Team, *access_items.MODELS.values(), Authenticator, CodeAttempts, Identity, RolledBackAccess),
    *(AuditEntry, *ENTRY_DETAILS, *_OPTIONAL, ArchiveKey, ArchiveSegment, ArchivedMessage),
)


@dataclass(frozen=True, slots=True)
class Rebuild:
    """The models whose tables couldn't be read, and where the old SQLite file or PostgreSQL tables are now."""

    lost: list[Any]
    lost_messages: int = 0
    old_file: Path | None = None
    old_schema: str = ""

    @property
    def lost_tables(self) -> list[str]:
        return [model._meta.db_table for model in self.lost]


def find_reason_to_rebuild() -> str:
    """Return the end of a sentence about the database, or an empty string if its rows can be replaced in place."""
    try:
        if connection.vendor == "sqlite":
            with connection.cursor() as cursor:
                cursor.execute("PRAGMA integrity_check(1)")
                if cursor.fetchone() != ("ok",):
                    return "is damaged"
        if list_unknown_migrations():
            return "is from a newer version of Warren"
        missing = {model._meta.db_table for model in apps.get_models()} - set(connection.introspection.table_names())
        return "is missing tables" if missing and not list_unapplied_migrations() else ""
    except DatabaseError as error:
        if not is_corruption(error):
            raise
        return "is damaged"


@contextmanager
def rebuild_database(*, ignore_damage: bool) -> Iterator[Rebuild]:
    """Run the block on the rebuilt database. If the block fails, the old database stays as it is."""
    if connection.vendor != "sqlite":
        with create_temp_file_in_data_folder() as part:
            salvaged = _salvage_tables(part, ignore_damage=ignore_damage)
            with open_temporary_connection(_ALIAS, build_writable_sqlite_settings(part)), transaction.atomic():
                old_schema = _set_aside_unknown_tables()
                _drop_tables()
                create_schema(connections[DEFAULT_DB_ALIAS])
                rows.copy_tables(_SALVAGED, _ALIAS, DEFAULT_DB_ALIAS)
                # PostgreSQL can't truncate a table that has deferred checks pending.
                connection.check_constraints()
                yield replace(salvaged, old_schema=old_schema)
        return
    path = Path(connection.settings_dict["NAME"]).resolve()
    old_file = path.with_name(f"{path.name}.replaced-{clock.now_ms()}")
    with create_temp_file_next_to(path) as part:
        salvaged = _salvage_tables(part, ignore_damage=ignore_damage)
        with switch_default_database(build_writable_sqlite_settings(part)):
            yield replace(salvaged, old_file=old_file)
        with part.open("rb") as file:
            os.fsync(file.fileno())
        if os.geteuid() == 0:
            os.chown(part, path.stat().st_uid, path.stat().st_gid)
        for suffix in ("", "-wal", "-shm", "-journal"):
            if Path(f"{path}{suffix}").exists():
                Path(f"{path}{suffix}").rename(f"{old_file}{suffix}")
        part.rename(path)


def _salvage_tables(part: Path, *, ignore_damage: bool) -> Rebuild:
    """Copy the readable tables to a new SQLite file, and return what is lost with the others."""
    lost, reason = [], ""
    with open_temporary_connection(_ALIAS, build_writable_sqlite_settings(part)) as target:
        stored = _create_stored_tables(target)
        target.disable_constraint_checking()
        for model in _SALVAGED:
            # An older database lacks some tables without any damage.
            if (stored_model := stored.get(model._meta.db_table)) is None:
                continue
            try:
                with transaction.atomic(using=_ALIAS):
                    rows.copy_tables([stored_model], DEFAULT_DB_ALIAS, _ALIAS)
            except (DatabaseError, ValueError) as error:
                if model not in _OPTIONAL:
                    lost.append(model)
                    reason = reason or str(error).partition("\n")[0]
            _remove_dangling_references(stored_model)
        apply_migrations(target)
        ArchiveSegment.objects.using(_ALIAS).filter(job_id=None, messages=None).delete()
        lost_messages = max(0, _count_stored_messages(DEFAULT_DB_ALIAS) - _count_stored_messages(_ALIAS)) if lost else 0
    if Broker in lost and ArchivedMessage not in lost:
        lost.append(ArchivedMessage)  # An archived message can't be kept without its broker.
    if lost and not ignore_damage:
        raise BackupError(
            f"Can't read these tables in {describe_database(connection)}: {', '.join(Rebuild(lost).lost_tables)} "
            f"({reason}). Nothing was changed. Add `--ignore-damage` to restore anyway, and lose the revocations, "
            "audit entries or archived messages in those tables."
        )
    return Rebuild(lost, lost_messages)


def _create_stored_tables(target: BaseDatabaseWrapper) -> dict[str, Any]:
    """Give `target` the database's schema, or this version's if that is unknown. Return the models by table."""
    try:
        models = rows.get_models_from_applied_migrations(connection)
        applied = MigrationRecorder(connection).applied_migrations()
    except DatabaseError as error:
        if not is_corruption(error):
            raise
        models = []
    if models and list_unapplied_migrations():
        rows.create_tables(models, target, applied)
    else:
        create_schema(target)
        models = list(_SALVAGED)
    return {model._meta.db_table: model for model in models}


def _count_stored_messages(using: str) -> int:
    """Count the messages in whichever of their two tables is readable."""
    try:
        messages = get_messages_with_content().using(using).count()
    except DatabaseError:
        messages = 0
    try:
        kept = ArchiveSegment.objects.using(using).exclude(key__in=_list_keys_of_peeks(using))
        by_job = dict(kept.values_list("job_id").annotate(Sum("count")))
    except DatabaseError:
        return messages
    archived = max(messages, by_job.pop(None, 0))
    return int(archived + sum(by_job.values()))


def _list_keys_of_peeks(using: str) -> list[int]:
    """Peeked messages are still in their queue, so they aren't lost."""
    try:
        return list(ArchiveKey.objects.using(using).filter(reason=Reason.PEEKED).values_list("pk", flat=True))
    except DatabaseError:
        return []  # The table is damaged, or hasn't been migrated.


def _remove_dangling_references(model: Any) -> None:
    for field in model._meta.concrete_fields:
        if field.is_relation:
            table, column = model._meta.db_table, field.column
            action = "UPDATE {} SET {} = NULL" if field.remote_field.on_delete is SET_NULL else "DELETE FROM {}"
            with connections[_ALIAS].cursor() as cursor:
                cursor.execute(
                    f"{action.format(table, column)} WHERE {column} IS NOT NULL "  # noqa: S608 - names of our own
                    f"AND {column} NOT IN (SELECT id FROM {field.related_model._meta.db_table})"
                )


def _list_known_tables() -> set[str]:
    return {"django_migrations", *(model._meta.db_table for model in apps.get_models(include_auto_created=True))}


def _set_aside_unknown_tables() -> str:
    """Move the newer version's tables to a new schema, and return its name, or "" if there are none.

    They would block the next upgrade. They are recognized only by their prefix, so some may be the user's own.
    """
    prefixes = tuple({f"{label}_" for label, _ in MigrationRecorder(connection).applied_migrations()})
    unknown = set(connection.introspection.table_names()) - _list_known_tables()
    if not (names := sorted(name for name in unknown if name.startswith(prefixes))):
        return ""
    schema = f"replaced_{clock.now_ms()}"
    with connection.cursor() as cursor:
        cursor.execute(f"CREATE SCHEMA {schema}")
        for name in names:
            cursor.execute(f"ALTER TABLE {connection.ops.quote_name(name)} SET SCHEMA {schema}")
    return schema


def _drop_tables() -> None:
    """Drop this version's tables. Raises BackupError, to roll back, if that also drops a view."""
    views = _list_views()
    with connection.cursor() as cursor:
        for name in sorted(_list_known_tables()):
            cursor.execute(f"DROP TABLE IF EXISTS {connection.ops.quote_name(name)} CASCADE")
    if dropped := sorted(views - _list_views()):
        raise BackupError(
            f"Rebuilding Warren's tables would drop these views: {', '.join(dropped)}. Nothing was changed. Save their "
            "definitions, drop them, and try again."
        )


def _list_views() -> set[str]:
    with connection.cursor() as cursor:
        cursor.execute("SELECT oid::regclass::text FROM pg_class WHERE relkind IN ('v', 'm')")
        return {name for (name,) in cursor.fetchall()}
