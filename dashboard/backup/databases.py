"""Databases beside the one that Warren runs on: reached for a while, frozen at a moment, or had to oneself."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, OperationalError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.loader import MigrationLoader
from django.db.utils import ConnectionHandler

from dashboard.backup.contents import BackupError, address

_SQLITE = "django.db.backends.sqlite3"
# What is written here counts only once it is whole: its journal may be lost with the process.
_NEW_FILE = "PRAGMA journal_mode=MEMORY; PRAGMA synchronous=OFF"
# PostgreSQL lists a connection for a moment after its end.
_LEAVING_S = 2.0


@contextmanager
def connected(alias: str, settings: Mapping[str, Any]) -> Iterator[BaseDatabaseWrapper]:
    """Let Django reach a further database as `alias`, in this thread and as long as the body runs."""
    connections[alias] = ConnectionHandler({DEFAULT_DB_ALIAS: {}, alias: dict(settings)})[alias]
    try:
        yield connections[alias]
    finally:
        connections[alias].close()
        del connections[alias]


def new_file(path: Path) -> dict[str, Any]:
    """Return Django's settings of an SQLite file that is being made."""
    return {"ENGINE": _SQLITE, "NAME": str(path), "OPTIONS": {"init_command": _NEW_FILE}}


def read_only(path: Path) -> dict[str, Any]:
    """Return Django's settings of an SQLite file that came from somewhere: its views and triggers may do nothing."""
    return {"ENGINE": _SQLITE, "NAME": address(path), "OPTIONS": {"init_command": "PRAGMA trusted_schema=OFF"}}


@contextmanager
def frozen(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Let the body read the database as it is at this moment, while others go on writing."""
    if connection.vendor != "sqlite":
        with transaction.atomic(using=connection.alias):
            with connection.cursor() as cursor:
                cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            yield
        return
    # Not `atomic`, which takes the write lock at once on SQLite (see dashboard.settings) and so would stop polling.
    with connection.cursor() as cursor:
        cursor.execute("BEGIN DEFERRED")
    try:
        yield
    finally:
        with connection.cursor() as cursor:
            cursor.execute("ROLLBACK")


def is_same(first: BaseDatabaseWrapper, second: BaseDatabaseWrapper) -> bool:
    """Tell whether two connections lead to the same PostgreSQL database, whatever it is called in their addresses."""
    return first.vendor == second.vendor == "postgresql" and _identity(first) == _identity(second)


def _identity(connection: BaseDatabaseWrapper) -> tuple[Any, ...]:
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_database(), pg_postmaster_start_time()")
        return tuple(cursor.fetchone())


def require_sole_user(connection: BaseDatabaseWrapper) -> None:
    """Raise BackupError where another process has the database open: Warren runs there, on whichever machine."""
    if connection.vendor == "sqlite":
        try:
            with connection.cursor() as cursor:
                # SQLite leaves its log only for who is alone, and nobody gets in during a transaction without it.
                cursor.execute("PRAGMA journal_mode=DELETE")
        except OperationalError as error:
            raise BackupError(_in_use(connection, "another process")) from error
        return
    end = time.monotonic() + _LEAVING_S
    while (others := _others(connection))[0] and time.monotonic() < end:
        time.sleep(0.05)
    count, hosts = others
    if count:
        raise BackupError(_in_use(connection, f"{count} other connection{'s' * (count > 1)} (from {hosts})"))


def _others(connection: BaseDatabaseWrapper) -> tuple[int, str]:
    """Return how many others are connected to a PostgreSQL database as we are, and from where."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_stat_clear_snapshot()")  # a transaction would see the same all the time
        cursor.execute(
            "SELECT count(*), string_agg(DISTINCT coalesce(host(client_addr), 'this machine'), ', ') "
            "FROM pg_stat_activity WHERE datname = current_database() AND usename = current_user "
            "AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )
        count, hosts = cursor.fetchone()
    return count, hosts


def unknown_migrations(connection: BaseDatabaseWrapper) -> list[str]:
    """Name the migrations of Warren's own tables that a database has and this version does not: it is a newer one's."""
    loader = MigrationLoader(connection)
    own = own_labels()
    unknown = [key for key in loader.applied_migrations if key[0] in own and key not in loader.graph.nodes]
    return sorted(".".join(key) for key in unknown)


def own_labels() -> frozenset[str]:
    """Return the labels of the apps whose tables are Warren's own: not those of Django, nor of libraries."""
    return frozenset(app.label for app in apps.get_app_configs() if app.name.startswith(("brokers.", "dashboard.")))


def database_name(connection: BaseDatabaseWrapper) -> str:
    """Return which database that is, without its password."""
    settings = connection.settings_dict
    if connection.vendor == "sqlite":
        return f"the database file {settings['NAME']}"
    return f"the database {settings['NAME']} on {settings['HOST'] or 'this machine'}"


def _in_use(connection: BaseDatabaseWrapper, who: str) -> str:
    return f"Stop Warren first, on every machine: {database_name(connection)} is in use by {who}."
