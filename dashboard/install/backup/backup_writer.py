"""Writes a consistent copy of Warren's tables to a backup file."""

import glob
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.recorder import MigrationRecorder

from brokers.messages.models import ArchiveSegment
from brokers.messages.store.damage import find_damage
from dashboard.core.config.keys.registry import KeyUsage, read_key_usage
from dashboard.install.backup import contents, rows
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.databases import (
    begin_consistent_read,
    build_read_only_sqlite_settings,
    build_writable_sqlite_settings,
    describe_database,
    open_temporary_connection,
)
from dashboard.install.schema import list_unknown_migrations

_ALIAS = "backup"


@dataclass(frozen=True, slots=True)
class BackupOutcome:
    """The row count of each table in a backup, and the keys that it needs."""

    counts: dict[str, int]
    usage: KeyUsage
    # The message count of each damaged segment, by ID.
    damage: dict[int, int]
    # Where the earlier backups without this damage are.
    intact_paths: tuple[Path, ...] = ()


def write_backup_file(path: Path) -> BackupOutcome:
    """Write and verify a backup, then give it its final name.

    Raises BackupError if `path` exists and is not a backup, or if its folder is missing.
    """
    if not path.parent.exists():
        raise BackupError(f"The folder {path.parent.absolute()} doesn't exist.")
    if path.exists() and not (path.is_file() and contents.is_backup(path)):
        raise BackupError(f"{path} already exists and is not a backup. Choose another file.")
    with create_temp_file_next_to(path) as part:
        outcome = _copy_database_to_file(part)
        if outcome.usage.unreadable and path.exists() and _has_only_readable_secrets(path):
            raise BackupError(
                f"{path} was not replaced, because it restores with these keys and the new backup wouldn't. "
                f"{outcome.usage.describe_unreadable()} Add the missing key, or choose another file."
            )
        with part.open("rb") as file:
            os.fsync(file.fileno())
        if outcome.damage:
            outcome = replace(outcome, intact_paths=_keep_intact_backup(path, outcome.damage))
        part.replace(path)
    return outcome


def _keep_intact_backup(path: Path, damage: dict[int, int]) -> tuple[Path, ...]:
    """Rename the previous backup unless it has the same damage. Return all backups that were kept in this way."""
    prefix = f"{path.name}.intact-"
    if path.exists() and not _has_damage(path, damage):
        written = datetime.fromtimestamp(path.stat().st_mtime, UTC)
        path.rename(path.with_name(f"{prefix}{written:%Y%m%d-%H%M%S}"))
    return tuple(sorted(path.parent.glob(f"{glob.escape(prefix)}*")))


def _has_damage(path: Path, damage: dict[int, int]) -> bool:
    try:
        return damage.keys() <= _find_damage_in_file(path).keys()
    except DatabaseError:
        # The file has other damage, so it may still have these messages.
        return False


def _find_damage_in_file(path: Path) -> dict[int, int]:
    with open_temporary_connection(_ALIAS, build_read_only_sqlite_settings(path)) as file:
        has_segments = "letters_archivesegment" in file.introspection.table_names()
        return find_damage(ArchiveSegment.objects.using(_ALIAS)) if has_segments else {}


def _has_only_readable_secrets(path: Path) -> bool:
    with open_temporary_connection(_ALIAS, build_read_only_sqlite_settings(path)):
        usage = read_key_usage(_ALIAS)
    return bool(usage.keys) and not usage.unreadable


def write_backup_stream(stream: BinaryIO) -> BackupOutcome:
    """Write a backup to a stream, using a temporary file in the data folder."""
    with create_temp_file_in_data_folder() as part:
        outcome = _copy_database_to_file(part)
        with part.open("rb") as file:
            shutil.copyfileobj(file, stream)
        stream.flush()
    return outcome


def create_temp_file_in_data_folder() -> AbstractContextManager[Path]:
    folder = Path(settings.WARREN_DATA_DIR)
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    return create_temp_file_next_to(folder / "backup")


@contextmanager
def create_temp_file_next_to(path: Path) -> Iterator[Path]:
    """Yield an empty, owner-only temporary file next to `path`, and delete it afterward."""
    try:
        descriptor, name = tempfile.mkstemp(prefix=f"{path.name}.", suffix=".part", dir=path.parent)
    except OSError as error:
        error.filename = str(path.parent.absolute())  # The random file name would mean nothing to the user.
        raise
    os.close(descriptor)
    try:
        yield Path(name)
    finally:
        Path(name).unlink(missing_ok=True)


def _copy_database_to_file(part: Path) -> BackupOutcome:
    source = connections[DEFAULT_DB_ALIAS]
    where = describe_database(source)
    if list_unknown_migrations():
        raise BackupError(
            f"The tables in {where} were created by a newer version of Warren. Back up with that version."
        )
    if not rows.has_rows(source):
        raise BackupError(f"There is no data in {where}. Check that WARREN_DATA_DIR is Warren's data folder.")
    with (
        open_temporary_connection(_ALIAS, build_writable_sqlite_settings(part)) as target,
        begin_consistent_read(source),
    ):
        models = rows.get_models_from_applied_migrations(source)
        rows.create_tables(models, target, MigrationRecorder(source).applied_migrations())
        with transaction.atomic(using=_ALIAS):
            counts = rows.copy_tables(rows.select_models_to_back_up(models), DEFAULT_DB_ALIAS, _ALIAS)
        usage = read_key_usage(_ALIAS)
        _verify_row_counts(counts, target)
    contents.finalize_backup(part, sorted(usage.keys))
    written = contents.verify_backup(part).tables
    damage = _find_damage_in_file(part)
    return BackupOutcome({name: written[name].rows for name in counts}, usage, damage)


def _verify_row_counts(counts: dict[str, int], target: BaseDatabaseWrapper) -> None:
    with target.cursor() as cursor:
        for name, count in counts.items():
            cursor.execute(f'SELECT count(*) FROM "{name}"')  # noqa: S608 - names of our own
            if cursor.fetchone()[0] != count:
                raise BackupError(f"The backup was not written: the file lacks rows of {name}. Check the disk.")
