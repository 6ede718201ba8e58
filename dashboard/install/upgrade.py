"""Migrates an existing database. One version of Warren runs at a time, so no process may be using it."""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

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
from django.db.models import Q

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.models import QueueHold
from brokers.polling.models import PollState
from brokers.rabbitmq.errors import quote_name
from dashboard.core.config.keys.models import ProcessKeys
from dashboard.core.config.keys.processes import find_running_process
from dashboard.core.config.keys.required import WrongKeysError, verify_keys_for_upgrade
from dashboard.install.empty_database import create_if_empty
from dashboard.install.schema import list_unapplied_migrations
from dashboard.install.supervisor.start_checks import CannotStartError

Say = Callable[[str], object]

_RETRY_S = 0.25
# A read renews its lease every 15 seconds, and a job more often.
_MOVES_WITHIN_S = 20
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
    with _keep_sqlite_copy(say) if connection.vendor == "sqlite" else nullcontext():
        say("Migrating the database. This can take a few minutes. If it is interrupted, start this version again.")
        yield


def apply_migrations(database: BaseDatabaseWrapper) -> None:
    """Create or migrate a database's tables, with no precautions."""
    if not create_if_empty(database) and list_unapplied_migrations(database.alias):
        call_command(migrate.Command(), database=database.alias, interactive=False, verbosity=0)


def _wait_until_stopped(say: Say, wait_s: float) -> None:
    tables = connection.introspection.table_names()
    has_reports = ProcessKeys._meta.db_table in tables
    deadline = clock.monotonic() + wait_s
    if has_reports and ProcessKeys.objects.exists():
        say("Waiting for the previous version's processes to stop. Making sure of that takes up to 25 seconds.")
    while running := (has_reports and _find_process()) or _find_running_work(tables):
        if clock.monotonic() >= deadline:
            raise StillRunningError(
                f"The database needs migrating, but another version of Warren is still running: {running}. "
                "Stop Warren on every machine, and try again. Nothing was changed."
            )
        clock.sleep(_RETRY_S)


def _find_process() -> str:
    # This version's processes wait for the migration before they report themselves.
    running = find_running_process(lambda _keys: True)
    return running.process if running else ""


def _find_running_work(tables: list[str]) -> str:
    """Describe the work of a process that doesn't report itself, such as a command, or return "".

    A killed process leaves its deadlines behind, so this waits until one has moved or all have passed.
    """
    first_seen: dict[str, int] = {}
    give_up_at = clock.monotonic() + _MOVES_WITHIN_S
    while clock.monotonic() < give_up_at and (deadlines := dict(_iter_deadlines(tables))):
        for work, deadline_ms in deadlines.items():
            if first_seen.setdefault(work, deadline_ms) != deadline_ms:
                return work
        clock.sleep(_RETRY_S)
    return ""


def _iter_deadlines(tables: list[str]) -> Iterator[tuple[str, int]]:
    now_ms = clock.now_ms()
    is_held = Q(claimed_until_ms__gt=now_ms)
    if Job._meta.db_table in tables:
        for pk, until_ms in Job.objects.filter(is_held).values_list("pk", "claimed_until_ms"):
            yield f"job {pk}", until_ms
    if QueueHold._meta.db_table in tables:
        for queue, until_ms in QueueHold.objects.filter(is_held, job_id=None).values_list("queue", "claimed_until_ms"):
            yield f"a read of the queue {quote_name(queue)}", until_ms
    if ProcessKeys._meta.db_table not in tables and PollState._meta.db_table in tables:
        recent = PollState.objects.filter(next_due_ms__gt=now_ms - _MOVES_WITHIN_S * 1000)
        for broker_id, due_ms in recent.values_list("broker_id", "next_due_ms"):
            yield f"the polling of broker {broker_id}", due_ms


@contextmanager
def _keep_sqlite_copy(say: Say) -> Iterator[None]:
    """Copy the database before the block migrates it, unless an interrupted attempt has already changed it."""
    path = Path(connection.settings_dict["NAME"])
    copy = Path(f"{path}.upgrading")
    # How many migrations the database had when the first attempt began, and how many it will have.
    marker = Path(f"{path}.upgrading-range")
    applied = MigrationRecorder(connection).migration_qs.count()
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
        say(f"{kept} is a copy of the database from before the upgrade. Delete it once you won't roll back.")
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
