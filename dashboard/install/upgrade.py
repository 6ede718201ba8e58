"""Migrates an existing database. One version of Warren runs at a time, so no process may be using it."""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from django.conf import settings
from django.core.management import call_command
from django.core.management.commands import migrate
from django.db import connection
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.recorder import MigrationRecorder

from brokers.core import clock
from dashboard.core.config.keys.required import WrongKeysError, verify_keys_for_upgrade
from dashboard.install.empty_database import create_if_empty
from dashboard.install.other_version import find_other_version, has_process_reports
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.supervisor.start_checks import CannotStartError

Say = Callable[[str], object]

_RETRY_S = 0.25
# The copy, and the tables that the migrations rewrite.
_REQUIRED_SIZES = 3
_COPY_DAYS = 30


def require_keys_for_upgrade() -> None:
    """Raise CannotStartError if a key is missing. Migrations can't be reversed, and some encrypt data."""
    try:
        verify_keys_for_upgrade()
    except WrongKeysError as error:
        raise CannotStartError(str(error)) from error


@contextmanager
def guard_upgrade(say: Say, *, wait_s: float = 0) -> Iterator[None]:
    """Run the block, which migrates, once the other version has stopped. Raises CannotStartError after `wait_s`."""
    _wait_until_stopped(say, wait_s)
    with _keep_sqlite_copy(say) if connection.vendor == "sqlite" else nullcontext():
        say("Migrating the database. This can take a few minutes. If it is interrupted, start this version again.")
        yield


def apply_migrations(database: BaseDatabaseWrapper) -> None:
    """Create or migrate a database's tables, with no precautions."""
    if not create_if_empty(database) and list_unapplied_migrations(database.alias):
        call_command(migrate.Command(), database=database.alias, interactive=False, verbosity=0)


def delete_expired_copy() -> None:
    """The copy from before an upgrade would keep erased and expired messages forever."""
    copy = Path(f"{connection.settings_dict['NAME']}.before-upgrade")
    if copy.exists() and clock.now_ms() - copy.stat().st_mtime * 1000 > _COPY_DAYS * clock.DAY_MS:
        copy.unlink()


def _wait_until_stopped(say: Say, wait_s: float) -> None:
    deadline = clock.monotonic() + wait_s
    if has_process_reports():
        say("Waiting for the previous version's processes to stop. Making sure of that takes up to 25 seconds.")
    while running := find_other_version():
        if clock.monotonic() >= deadline:
            raise CannotStartError(
                f"The database needs migrating, but another version of Warren is still running: {running}. "
                "Stop Warren on every machine, and try again. Nothing was changed."
            )
        clock.sleep(_RETRY_S)


@contextmanager
def _keep_sqlite_copy(say: Say) -> Iterator[None]:
    """Copy the database before the block migrates it, unless an interrupted attempt has already changed it."""
    path = Path(connection.settings_dict["NAME"])
    copy = Path(f"{path}.upgrading")
    # How many migrations the database had when the first attempt began, and how many it will have.
    marker = Path(f"{path}.upgrading-range")
    applied = len(MigrationRecorder(connection).applied_migrations())
    began, goal = map(int, (marker.exists() and marker.read_text().split()) or (0, 0))
    if not began < applied < goal:
        copy.unlink(missing_ok=True)
        _copy_if_there_is_room(path, copy)
        marker.write_text(f"{applied} {applied + len(list_unapplied_migrations())}")
    if not copy.exists():
        say(f"There is no room in {path.parent} for a copy of the database. A rollback needs your backup.")
    yield
    if list_unapplied_migrations():
        return
    if copy.exists():
        kept = copy.replace(copy.with_suffix(".before-upgrade"))
        kept.touch()
        say(f"{kept} is a copy of the database from before the upgrade. It is deleted after {_COPY_DAYS} days.")
    marker.unlink()


def _copy_if_there_is_room(path: Path, copy: Path) -> None:
    part = Path(f"{path}.part")
    part.unlink(missing_ok=True)
    free = shutil.disk_usage(path.parent).free - settings.WARREN_LEAST_ROOM_MB * 2**20
    if free < _REQUIRED_SIZES * path.stat().st_size:
        return
    part.touch(mode=0o600)
    with connection.cursor() as cursor:
        cursor.execute("VACUUM INTO %s", [str(part)])
    with part.open("rb") as file:
        os.fsync(file.fileno())
    part.replace(copy)
