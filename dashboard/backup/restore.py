"""Restores a backup or moves to another database, copying all rows in one transaction."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import BinaryIO

import dj_database_url
from cryptography.fernet import InvalidToken
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.executor import MigrationExecutor

from brokers import clock
from brokers.alerts.channels.services import requeue_undelivered_alerts
from brokers.alerts.models import Channel, Notification
from brokers.clock import HOUR_MS
from brokers.jobs.models import Job, JobRequest, JobState
from brokers.registry.credentials import get_fernet
from brokers.registry.models import Broker
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.backup import contents, rows
from dashboard.backup.archived_messages import ArchiveMerge, KeptMessages, count_archived_messages
from dashboard.backup.backup_writer import create_temp_file_in_data_folder
from dashboard.backup.contents import BackupError
from dashboard.backup.databases import (
    begin_consistent_read,
    build_read_only_sqlite_settings,
    build_writable_sqlite_settings,
    describe_database,
    find_unknown_migrations,
    is_same_database,
    open_temporary_connection,
    require_exclusive_access,
)
from dashboard.install.preparation import list_unapplied_migrations
from dashboard.second_factor.keys import list_undecryptable_factors
from dashboard.supervisor.start_checks import lock_data_folder

_ALIAS = "other"
_OLD_NEWS_MS = HOUR_MS
_PAUSED = (
    "Paused because the job was running when the backup was taken. It may have continued after the backup, so check "
    "what is left before you resume it."
)


@dataclass(frozen=True, slots=True)
class RestoreOutcome:
    """The result of restoring a backup.

    - `counts` is the number of restored rows in each table.
    - `paused` is the number of unfinished jobs that the restore paused.
    - `locked` lists the objects, such as brokers, whose stored credentials can't be decrypted.
    - `possibly_sent` is the number of archived messages that may have been sent since the backup.
    """

    counts: dict[str, int]
    paused: int
    locked: list[str]
    kept: KeptMessages
    possibly_sent: int


@dataclass(frozen=True, slots=True)
class MoveOutcome:
    """The result of moving to another database: the row counts and the preserved archived messages."""

    counts: dict[str, int]
    kept: KeptMessages


def restore_backup_from_stream(stream: BinaryIO, *, replace: bool) -> RestoreOutcome:
    """Restore a backup from a stream, using a temporary file in the data folder. Raises BackupError."""
    with create_temp_file_in_data_folder() as part:
        with part.open("wb") as file:
            shutil.copyfileobj(stream, file)
        return restore_backup_from_file(part, replace=replace)


def restore_backup_from_file(path: Path, *, replace: bool) -> RestoreOutcome:
    """Restore a backup file into Warren's database.

    If `replace` is true, existing data is deleted first, except for archived messages. If the backup can't be restored,
    BackupError is raised and no data is changed.
    """
    taken_ms = contents.verify_backup(path).taken_ms
    with _prevent_warren_from_starting(), _open_and_migrate_backup(path):
        _prepare_target_database(connections[DEFAULT_DB_ALIAS], replace=replace)
        with transaction.atomic():
            counts, archive = _replace_all_rows(_ALIAS, DEFAULT_DB_ALIAS)
            possibly_sent = archive.mark_messages_as_possibly_sent()
            kept = archive.restore_messages_from_temp_table()
            under_way = Job.objects.filter(state__in=[JobState.QUEUED, JobState.RUNNING])
            paused = under_way.update(
                state=JobState.PAUSED, asked=JobRequest.NOTHING, claim="", claimed_until_ms=0, sentence=_PAUSED
            )
            _discard_overdue_notifications()
    with act(
        get_command_line_actor(), "backup.restore", needs=None, intent={"taken_ms": taken_ms, "replace": replace}
    ) as done:
        done.sentence = (
            f"Restored {sum(counts.values())} rows. Archived messages: {kept.count} kept, {possibly_sent} marked as "
            "possibly already sent."
        )
    return RestoreOutcome(counts, paused, _list_undecryptable_credentials(), kept, possibly_sent)


def _discard_overdue_notifications() -> None:
    old = Notification.objects.filter(outcome=Notification.Outcome.DUE, created_ms__lt=clock.now_ms() - _OLD_NEWS_MS)
    channel_ids = set(old.values_list("channel_id", flat=True))
    old.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
    for channel_id in channel_ids:
        requeue_undelivered_alerts(channel_id)


def move_to_postgresql(url: str, *, replace: bool) -> MoveOutcome:
    """Copy all of Warren's data to the PostgreSQL database at `url`.

    Raises BackupError on failure. No rows are copied in that case, but empty tables may have been created.
    """
    if not url.startswith(("postgres://", "postgresql://")):
        raise BackupError("Enter a PostgreSQL URL, such as postgres://user:password@host/name.")
    if find_spec("psycopg") is None:
        raise BackupError("The Python package psycopg is not installed. Install Warren as warren[machines].")
    try:
        target_settings = dj_database_url.parse(url)
    except ValueError as error:
        raise BackupError(f"Invalid database URL: {error}. Percent-encode any special characters.") from error
    with _prevent_warren_from_starting(), open_temporary_connection(_ALIAS, target_settings) as target:
        if list_unapplied_migrations():
            raise BackupError("The current database has an older schema. Run `migrate` first, or start Warren once.")
        if is_same_database(connections[DEFAULT_DB_ALIAS], target):
            raise BackupError("Warren already uses that database.")
        _prepare_target_database(target, replace=replace)
        # Write the audit entry before copying, so that both databases have it.
        with act(get_command_line_actor(), "backup.move", needs=None, intent={"to": describe_database(target)}) as done:
            done.sentence = "Started copying the database."
        with transaction.atomic(using=_ALIAS):
            counts, archive = _replace_all_rows(DEFAULT_DB_ALIAS, _ALIAS)
            return MoveOutcome(counts, archive.restore_messages_from_temp_table())


@contextmanager
def _prevent_warren_from_starting() -> Iterator[None]:
    """Hold a lock that prevents Warren from starting while the `with` block runs.

    Raises BackupError or CannotStartError if Warren is already running.
    """
    here = connections[DEFAULT_DB_ALIAS]
    lock = lock_data_folder(settings.WARREN_DATA_DIR)
    try:
        require_exclusive_access(here)
        yield
    finally:
        here.close()  # The next connection gets the default settings again.
        os.close(lock)


def _replace_all_rows(source: str, target: str) -> tuple[dict[str, int], ArchiveMerge]:
    """Replace all rows of the `target` database with the rows of the `source` database.

    Call this inside a transaction. The target's archived messages are set aside rather than deleted. Before committing,
    put them back by calling `restore_messages_from_temp_table` on the returned `ArchiveMerge`.
    """
    models = rows.select_models_to_back_up(apps.get_models())
    archive = ArchiveMerge(source, target)
    archive.copy_messages_to_temp_table()
    rows.clear_tables(models, connections[target])
    # Check again: a process that connects from now on waits for the tables, but an earlier one would use stale data.
    require_exclusive_access(connections[target])
    with begin_consistent_read(connections[source]):
        return rows.copy_tables(models, source, target), archive


def _prepare_target_database(target: BaseDatabaseWrapper, *, replace: bool) -> None:
    """Create or migrate the tables of the target database.

    Raises BackupError if the target is in use, is from a newer version, or has data and `replace` is false.
    """
    require_exclusive_access(target)
    name = describe_database(target)
    if find_unknown_migrations(target):
        raise BackupError(f"The tables in {name} were created by a newer version of Warren. Upgrade Warren first.")
    if rows.has_rows(target) and not replace:
        archived = count_archived_messages(target)
        exception = (
            f" Archived messages ({archived:,} now) are kept if only this database has them." if archived else ""
        )
        raise BackupError(
            f"Warren already has data in {name}. Use `--replace` to delete and replace all of it, including users and "
            f"brokers.{exception}"
        )
    if list_unapplied_migrations(target.alias):
        call_command("migrate", database=target.alias, interactive=False, verbosity=0)


@contextmanager
def _open_and_migrate_backup(path: Path) -> Iterator[None]:
    """Open a backup as a temporary Django database. A backup from an older version is copied and migrated first."""
    with open_temporary_connection(_ALIAS, build_read_only_sqlite_settings(path)) as file:
        if find_unknown_migrations(file):
            raise BackupError("The backup was created by a newer version of Warren. Upgrade Warren first.")
        if not list_unapplied_migrations(file.alias):
            yield
            return
    with create_temp_file_in_data_folder() as copy:
        shutil.copyfile(path, copy)
        with open_temporary_connection(_ALIAS, build_writable_sqlite_settings(copy)) as file:
            with file.cursor() as cursor:
                cursor.execute("REINDEX")  # The checksums don't cover indexes.
            executor = MigrationExecutor(file)
            executor.migrate(executor.loader.graph.leaf_nodes())
            yield


def _list_undecryptable_credentials() -> list[str]:
    keys, names = get_fernet(), []
    for word, model in (("broker", Broker), ("channel", Channel)):
        for name, sealed in model.objects.exclude(sealed=b"").order_by("name").values_list("name", "sealed"):
            try:
                keys.decrypt(bytes(sealed))
            except InvalidToken:
                names.append(f"the {word} {name}")
    names += list_undecryptable_factors()
    return names
