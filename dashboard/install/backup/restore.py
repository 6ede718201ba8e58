"""Restores a backup or moves to another database, copying all rows in one transaction."""

import os
import shutil
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import asdict, dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any, BinaryIO

import dj_database_url
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.executor import MigrationExecutor

from brokers.alerts.models import Notification
from brokers.core import clock
from brokers.core.clock import HOUR_MS
from brokers.core.database_id import read_database_id
from brokers.jobs.models import LIVE, Job, JobRequest, JobState
from brokers.messages.store.expiry import count_overdue_messages
from brokers.notifications.channels.services import requeue_undelivered_alerts
from dashboard.accounts.audit import ActionOutcome, act, get_command_line_actor, redact_secrets
from dashboard.accounts.models import AuditEntry
from dashboard.core.config.keys.fingerprints import describe_keys
from dashboard.core.config.keys.registry import read_key_usage
from dashboard.core.config.keys.required import ADD_KEY, verify_data_is_readable
from dashboard.install.backup import contents, rows
from dashboard.install.backup.archived_messages import count_archived_messages
from dashboard.install.backup.backup_writer import create_temp_file_in_data_folder
from dashboard.install.backup.collecting import take_over_from
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.databases import (
    build_read_only_sqlite_settings,
    build_writable_sqlite_settings,
    describe_database,
    is_same_database,
    open_temporary_connection,
    require_exclusive_access,
    switch_default_database,
)
from dashboard.install.backup.models import RolledBackAccess
from dashboard.install.backup.rebuild import Rebuild, find_reason_to_rebuild, rebuild_database
from dashboard.install.backup.replacement import Replacement, replace_all_rows
from dashboard.install.schema import list_unapplied_migrations, list_unknown_migrations
from dashboard.install.supervisor.start_checks import lock_data_folder
from dashboard.install.upgrade import Say, apply_migrations, guard_upgrade, require_keys_for_upgrade

_ALIAS, _SOURCE = "other", "source"
_OLD_NEWS_MS = HOUR_MS
_PAUSED = (
    "Paused because the job was running when the backup was taken. It may have continued after the backup, so check "
    "what is left before you resume it."
)


@dataclass(frozen=True, slots=True)
class RestoreOutcome:
    """The result of restoring a backup. `paused` is the number of unfinished jobs that the restore paused."""

    replacement: Replacement
    paused: int
    rebuild: Rebuild
    # The number of archived messages that are past their TTL or the retention.
    overdue: int


def restore_backup_from_stream(stream: BinaryIO, **options: Any) -> RestoreOutcome:
    """Restore a backup from a stream, using a temporary file in the data folder. Raises BackupError."""
    with create_temp_file_in_data_folder() as part:
        with part.open("wb") as file:
            shutil.copyfileobj(stream, file)
        return restore_backup_from_file(part, **options)


def restore_backup_from_file(
    path: Path,
    *,
    replace: bool,
    say: Say = print,
    discard_unreadable: bool = False,
    undo_revocations: bool = False,
    ignore_damage: bool = False,
    expected_messages: int = 0,
) -> RestoreOutcome:
    """Restore a backup file into Warren's database. The options are the flags of the `restore` command.

    If the backup can't be restored, BackupError is raised and no data is changed. An older database may have been
    upgraded by then, which is reported through `say`.
    """
    manifest = contents.verify_backup(path)
    with prevent_warren_from_starting(), _open_and_migrate_backup(path):
        if not discard_unreadable:
            _require_keys_of_backup(manifest)
        target = _prepare_for_restore(
            say, replace=replace, ignore_damage=ignore_damage, check_keys=not discard_unreadable
        )
        with target as rebuild, transaction.atomic():
            replacement = replace_all_rows(
                _ALIAS,
                is_backup=True,
                keep_revocations=not undo_revocations,
                discard_unreadable=discard_unreadable,
                lost=rebuild.lost,
                lost_messages=rebuild.lost_messages,
                expected_messages=expected_messages,
            )
            # Warren starts these again when they are needed, and no user would resume them.
            Job.objects.filter(state__in=LIVE, params__has_key="automatic").delete()
            under_way = Job.objects.filter(state__in=[JobState.QUEUED, JobState.RUNNING])
            paused = under_way.update(
                state=JobState.PAUSED, asked=JobRequest.NOTHING, claim="", claimed_until_ms=0, detail=_PAUSED
            )
            _discard_overdue_notifications()
            overdue = count_overdue_messages()
            _audit_restore(
                replacement,
                taken_ms=manifest.taken_ms,
                replace=replace,
                undo_revocations=undo_revocations,
                unreadable_tables=rebuild.lost_tables,
                expected_messages=expected_messages,
                stopped_collecting=replacement.stopped_queues,
            )
    return RestoreOutcome(replacement, paused, rebuild, overdue)


def _require_keys_of_backup(manifest: contents.BackupManifest) -> None:
    usage = read_key_usage(_ALIAS)
    if usage.unreadable:
        needed = describe_keys(set(manifest.keys) - usage.keys) or "a key that is not in the key list"
        raise BackupError(
            f"The backup needs {needed}. {usage.describe_unreadable()} Nothing was changed. {ADD_KEY} If the key is "
            "lost, add `--discard-unreadable` to restore without this data."
        )


def _prepare_for_restore(
    say: Say, *, replace: bool, ignore_damage: bool, check_keys: bool
) -> AbstractContextManager[Rebuild]:
    here = connections[DEFAULT_DB_ALIAS]
    reason = find_reason_to_rebuild()
    if replace and (reason or ignore_damage):
        return rebuild_database(ignore_damage=ignore_damage)
    if reason:
        raise BackupError(f"Nothing was changed: {describe_database(here)} {reason}. Use `--replace` to replace it.")
    _check_target_database(here, replace=replace)
    if _has_older_data(here):
        if check_keys:
            require_keys_for_upgrade()
        with guard_upgrade(say):
            apply_migrations(here)
    else:
        apply_migrations(here)
    return nullcontext(Rebuild(lost=[]))


def _audit_restore(done: Replacement, **details: object) -> None:
    """Write the audit entry in the restore's transaction, which `act` doesn't allow."""
    actor = get_command_line_actor()
    AuditEntry.objects.create(
        pk=done.next_audit_id,
        who=actor.who,
        via=actor.via.value,
        action="backup.restore",
        intent=redact_secrets({**details, "discarded": done.discarded, "access": asdict(done.access)}),
        outcome=ActionOutcome.DONE.value,
        finished_at=clock.now(),
        detail=(
            f"Restored {sum(done.counts.values())} rows. Archived messages: {done.kept.count} kept, "
            f"{done.possibly_sent} marked as possibly already sent. Audit entries: {done.kept_audit_entries} kept."
        ),
    )
    rows.advance_sequences([AuditEntry], connections[DEFAULT_DB_ALIAS])


def _discard_overdue_notifications() -> None:
    old = Notification.objects.filter(outcome=Notification.Outcome.DUE, created_ms__lt=clock.now_ms() - _OLD_NEWS_MS)
    channel_ids = set(old.values_list("channel_id", flat=True))
    old.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
    for channel_id in channel_ids:
        requeue_undelivered_alerts(channel_id)


def move_to_postgresql(url: str, *, replace: bool) -> Replacement:
    """Copy all of Warren's data to the PostgreSQL database at `url`.

    Raises BackupError or WrongKeysError. No rows are copied in that case, but empty tables may have been created.
    """
    if not url.startswith(("postgres://", "postgresql://")):
        raise BackupError("Enter a PostgreSQL URL, such as postgres://user:password@host/name.")
    if find_spec("psycopg") is None:
        raise BackupError("The Python package psycopg is not installed. Run: pip install 'psycopg[binary]'")
    try:
        target_settings = dj_database_url.parse(url)
    except ValueError as error:
        raise BackupError(f"Invalid database URL: {error}. Percent-encode any special characters.") from error
    with prevent_warren_from_starting(), open_temporary_connection(_ALIAS, target_settings) as target:
        if list_unapplied_migrations():
            raise BackupError("The current database has an older schema. Run `prepare` first, or start Warren once.")
        if list_unknown_migrations():
            raise BackupError("The current database is from a newer version of Warren. Move it with that version.")
        verify_data_is_readable()
        if is_same_database(connections[DEFAULT_DB_ALIAS], target):
            raise BackupError("Warren already uses that database.")
        _check_target_database(target, replace=replace)
        if _has_older_data(target):
            raise BackupError(
                f"An older version of Warren has data in {describe_database(target)}. Use an empty database."
            )
        apply_migrations(target)
        # Write the audit entry before copying, so that both databases have it.
        intent = {"to": describe_database(target)}
        with act(get_command_line_actor(), "backup.move", needs=None, intent=intent) as done:
            done.detail = "Started copying the database."
        target.close()
        source_id = read_database_id()
        source_settings = connections[DEFAULT_DB_ALIAS].settings_dict
        with (
            switch_default_database(target_settings),
            open_temporary_connection(_SOURCE, source_settings),
            transaction.atomic(),
        ):
            moved = replace_all_rows(_SOURCE, is_backup=False)
            take_over_from(source_id)
            if not moved.access.knows_revocations:
                rolled_back = RolledBackAccess.objects.using(_SOURCE).values("at", "item")
                rows.insert_rows(RolledBackAccess, [dict(row) for row in rolled_back])
        # Only the old database gets this entry, which keeps Warren from starting on it.
        with act(get_command_line_actor(), "backup.move", needs=None, intent={**intent, "finished": True}) as done:
            done.detail = "Finished copying the database."
        return moved


@contextmanager
def prevent_warren_from_starting() -> Iterator[None]:
    """Raises BackupError or CannotStartError if Warren is already running."""
    here = connections[DEFAULT_DB_ALIAS]
    lock = lock_data_folder(settings.WARREN_DATA_DIR, "Stop it first. With Helm, set maintenance=true.")
    try:
        require_exclusive_access(here)
        yield
    finally:
        here.close()  # The next connection gets the default settings again.
        os.close(lock)


def _check_target_database(target: BaseDatabaseWrapper, *, replace: bool) -> None:
    """Raise BackupError if the target is in use, is from a newer version, or has data and `replace` is false."""
    require_exclusive_access(target)
    name = describe_database(target)
    if list_unknown_migrations(target.alias):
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


def _has_older_data(database: BaseDatabaseWrapper) -> bool:
    return bool(list_unapplied_migrations(database.alias)) and rows.has_rows(database)


@contextmanager
def _open_and_migrate_backup(path: Path) -> Iterator[None]:
    """Open a backup as a temporary Django database. A backup from an older version is copied and migrated first."""
    with open_temporary_connection(_ALIAS, build_read_only_sqlite_settings(path)) as file:
        if list_unknown_migrations(file.alias):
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
