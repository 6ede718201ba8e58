"""Restoring a backup, and moving to another database: both put all rows into a database, in one transaction."""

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

from brokers.alerts.models import OPEN, Alert, Channel, Notification
from brokers.jobs.models import Job, JobRequest, JobState
from brokers.leases import now_ms
from brokers.registry.credentials import fernet
from brokers.registry.models import Broker
from dashboard.accounts.audit import act, by_command
from dashboard.backup import contents, rows
from dashboard.backup.archived_messages import ArchiveMerge, KeptMessages, count_waiting
from dashboard.backup.backup_writer import in_data_folder
from dashboard.backup.contents import BackupError
from dashboard.backup.databases import (
    connected,
    database_name,
    frozen,
    is_same,
    new_file,
    read_only,
    require_sole_user,
    unknown_migrations,
)
from dashboard.install.preparation import missing_migrations
from dashboard.supervisor.start_checks import lock_folder

_ALIAS = "other"
_OLD_NEWS_MS = 3_600_000
_PAUSED = (
    "Paused because the job was running when the backup was taken. It may have continued after the backup, so check "
    "what is left before you resume it."
)


@dataclass(frozen=True, slots=True)
class RestoreOutcome:
    """What came back: rows by table, jobs that are paused now, and whose credentials no key of this place opens.

    `possibly_sent` counts the restored archived messages that may have been sent since the backup was taken.
    """

    counts: dict[str, int]
    paused: int
    locked: list[str]
    kept: KeptMessages
    possibly_sent: int


@dataclass(frozen=True, slots=True)
class MoveOutcome:
    """The rows that were copied, by table, and the archived messages that only the target database had."""

    counts: dict[str, int]
    kept: KeptMessages


def restore_stream(stream: BinaryIO, *, replace: bool) -> RestoreOutcome:
    """Restore a backup from a stream, by way of a file in the data folder. Raises BackupError."""
    with in_data_folder() as part:
        with part.open("wb") as file:
            shutil.copyfileobj(stream, file)
        return restore_file(part, replace=replace)


def restore_file(path: Path, *, replace: bool) -> RestoreOutcome:
    """Put what a backup holds into the database that Warren runs on.

    `replace`: also if something is stored there, which is deleted except for archived messages. Raises BackupError,
    having changed nothing.
    """
    taken_ms = contents.check(path).taken_ms
    with _stopped(), _brought_up_to_date(path):
        _make_ready(connections[DEFAULT_DB_ALIAS], replace=replace)
        with transaction.atomic():
            counts, archive = _put(_ALIAS, DEFAULT_DB_ALIAS)
            possibly_sent = archive.mark_possibly_sent()
            kept = archive.bring_back()
            under_way = Job.objects.filter(state__in=[JobState.QUEUED, JobState.RUNNING])
            paused = under_way.update(
                state=JobState.PAUSED, asked=JobRequest.NOTHING, claim="", claimed_until_ms=0, sentence=_PAUSED
            )
            _give_up_old_notifications()
    with act(by_command(), "backup.restore", needs=None, intent={"taken_ms": taken_ms, "replace": replace}) as done:
        done.sentence = (
            f"Restored {sum(counts.values())} rows. Archived messages: {kept.count} kept, {possibly_sent} marked as "
            "possibly already sent."
        )
    return RestoreOutcome(counts, paused, _locked(), kept, possibly_sent)


def _give_up_old_notifications() -> None:
    """Send nothing that was due long ago. Alerts that it told of, and that still fire, are told anew."""
    old = Notification.objects.filter(outcome=Notification.Outcome.DUE, created_ms__lt=now_ms() - _OLD_NEWS_MS)
    firing = Alert.objects.filter(state__in=OPEN, told_ms__in=old.values("created_ms"))
    firing.update(told_ms=None)
    old.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)


def move_to(url: str, *, replace: bool) -> MoveOutcome:
    """Copy everything to the PostgreSQL database that `url` names.

    Raises BackupError, having changed nothing there but to make the tables.
    """
    if not url.startswith(("postgres://", "postgresql://")):
        raise BackupError("Enter a PostgreSQL URL, such as postgres://user:password@host/name.")
    if find_spec("psycopg") is None:
        raise BackupError("The Python package psycopg is not installed. Install Warren as warren[machines].")
    try:
        target_settings = dj_database_url.parse(url)
    except ValueError as error:
        raise BackupError(f"Invalid database URL: {error}. Percent-encode any special characters.") from error
    with _stopped(), connected(_ALIAS, target_settings) as target:
        if missing_migrations():
            raise BackupError("The current database has an older schema. Run `migrate` first, or start Warren once.")
        if is_same(connections[DEFAULT_DB_ALIAS], target):
            raise BackupError("Warren already uses that database.")
        _make_ready(target, replace=replace)
        # Both places have the entry then.
        with act(by_command(), "backup.move", needs=None, intent={"to": database_name(target)}) as done:
            done.sentence = "Started copying the database."
        with transaction.atomic(using=_ALIAS):
            counts, archive = _put(DEFAULT_DB_ALIAS, _ALIAS)
            return MoveOutcome(counts, archive.bring_back())


@contextmanager
def _stopped() -> Iterator[None]:
    """Keep Warren from running on its database during the body. Raises BackupError, CannotStartError where it does."""
    here = connections[DEFAULT_DB_ALIAS]
    lock = lock_folder(settings.WARREN_DATA_DIR)
    try:
        require_sole_user(here)
        yield
    finally:
        here.close()  # the next connection has its usual settings again
        os.close(lock)


def _put(source: str, target: str) -> tuple[dict[str, int], ArchiveMerge]:
    """Replace all rows of one database by those of another, in the transaction that the caller began.

    The caller brings back the archived messages that only the target had, in the same transaction.
    """
    models = rows.own(apps.get_models())
    archive = ArchiveMerge(source, target)
    archive.set_aside()
    rows.clear(models, connections[target])
    # Who came since this was asked last waits for the tables; who came before would go on with what it has read.
    require_sole_user(connections[target])
    with frozen(connections[source]):
        return rows.copy(models, source, target), archive


def _make_ready(target: BaseDatabaseWrapper, *, replace: bool) -> None:
    """Make the tables, or bring them up to date. Raises BackupError where that is no place for other rows."""
    require_sole_user(target)
    name = database_name(target)
    if unknown_migrations(target):
        raise BackupError(f"The tables in {name} were created by a newer version of Warren. Upgrade Warren first.")
    if rows.has_rows(target) and not replace:
        archived = count_waiting(target)
        exception = (
            f" Archived messages ({archived:,} now) are kept if only this database has them." if archived else ""
        )
        raise BackupError(
            f"Warren already has data in {name}. Use `--replace` to delete and replace all of it, including users and "
            f"brokers.{exception}"
        )
    if missing_migrations(target.alias):
        call_command("migrate", database=target.alias, interactive=False, verbosity=0)


@contextmanager
def _brought_up_to_date(path: Path) -> Iterator[None]:
    """Open a backup as `_ALIAS`; one of an older version is copied into the data folder and migrated there."""
    with connected(_ALIAS, read_only(path)) as file:
        if unknown_migrations(file):
            raise BackupError("The backup was created by a newer version of Warren. Upgrade Warren first.")
        if not missing_migrations(file.alias):
            yield
            return
    with in_data_folder() as copy:
        shutil.copyfile(path, copy)
        with connected(_ALIAS, new_file(copy)) as file:
            with file.cursor() as cursor:
                cursor.execute("REINDEX")  # the checksums are over tables alone
            executor = MigrationExecutor(file)
            executor.migrate(executor.loader.graph.leaf_nodes())
            yield


def _locked() -> list[str]:
    """Name the brokers and channels whose credentials no key of this installation opens."""
    keys, names = fernet(), []
    for word, model in (("broker", Broker), ("channel", Channel)):
        for name, sealed in model.objects.exclude(sealed=b"").order_by("name").values_list("name", "sealed"):
            try:
                keys.decrypt(bytes(sealed))
            except InvalidToken:
                names.append(f"the {word} {name}")
    return names
