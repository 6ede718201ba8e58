"""Migrates an existing database. One version of Warren runs at a time, so no process may be using it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from django.conf import settings
from django.core.management import call_command
from django.core.management.commands import migrate
from django.db import connection
from django.db.backends.base.base import BaseDatabaseWrapper

from brokers.core import clock
from dashboard.core.config.keys.models import ProcessKeys
from dashboard.core.config.keys.processes import find_running_process
from dashboard.core.config.keys.required import WrongKeysError, verify_keys_for_upgrade
from dashboard.install.empty_database import create_if_empty
from dashboard.install.supervisor.start_checks import CannotStartError

Say = Callable[[str], object]

_RETRY_S = 0.25
# The copy, and the tables that the migrations rewrite.
_REQUIRED_SIZES = 3


class StillRunningError(CannotStartError):
    """The version that last migrated the database is still running."""


def require_keys_for_upgrade() -> None:
    """Raise CannotStartError if a key is missing. Migrations can't be reversed, and some encrypt data."""
    try:
        verify_keys_for_upgrade()
    except WrongKeysError as error:
        raise CannotStartError(str(error)) from error


@contextmanager
def guard_upgrade(say: Say, *, wait_s: float = 0) -> Iterator[None]:
    """Run the block, which migrates, once the other version has stopped. Raises StillRunningError after `wait_s`."""
    _wait_until_stopped(say, wait_s)
    copy = _copy_sqlite_file(say) if connection.vendor == "sqlite" else None
    say("Migrating the database. This can take a few minutes.")
    yield
    if copy:
        kept = copy.replace(copy.with_suffix(".before-upgrade"))
        say(f"{kept} is a copy of the database from before the upgrade. Delete it once you won't roll back.")


def apply_migrations(database: BaseDatabaseWrapper) -> None:
    """Create or migrate a database's tables, with no precautions."""
    if not create_if_empty(database):
        call_command(migrate.Command(), database=database.alias, interactive=False, verbosity=0)


def _wait_until_stopped(say: Say, wait_s: float) -> None:
    if ProcessKeys._meta.db_table not in connection.introspection.table_names():  # noqa: SLF001 - documented
        return
    deadline = clock.monotonic() + wait_s
    if wait_s and ProcessKeys.objects.exists():
        say("Waiting for the previous version's processes to stop.")
    # This version's processes wait for the migration before they report themselves.
    while running := find_running_process(lambda _keys: True):
        if clock.monotonic() >= deadline:
            raise StillRunningError(
                f"The database needs migrating, but another version of Warren is still running: {running.process}. "
                "Stop Warren on every machine, and try again. Nothing was changed."
            )
        clock.sleep(_RETRY_S)


def _copy_sqlite_file(say: Say) -> Path | None:
    """Return a copy of the database from before the upgrade's first attempt, or None if there is no room."""
    path = Path(connection.settings_dict["NAME"])
    copy = Path(f"{path}.upgrading")
    if copy.exists():
        return copy
    part = Path(f"{path}.part")
    part.unlink(missing_ok=True)
    free = shutil.disk_usage(path.parent).free - settings.WARREN_LEAST_ROOM_MB * 2**20
    if free < _REQUIRED_SIZES * path.stat().st_size:
        say(f"There is no room in {path.parent} for a copy of the database. A rollback needs your backup.")
        return None
    part.touch(mode=0o600)
    with connection.cursor() as cursor:
        cursor.execute("VACUUM INTO %s", [str(part)])
    with part.open("rb") as file:
        os.fsync(file.fileno())
    return part.replace(copy)
