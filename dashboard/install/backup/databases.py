"""Database helpers for backups: temporary connections, consistent reads and exclusive access."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, DatabaseError, OperationalError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.utils import ConnectionHandler

from brokers.core import clock
from brokers.core.units.plurals import pluralize
from dashboard.core.config.postgresql import is_behind_connection_pooler
from dashboard.install.backup.contents import BackupError, build_read_only_uri
from dashboard.install.schema import OWN_APPS

# Their tables describe one database, so they are neither backed up nor replaced.
_LOCAL_APPS = frozenset({"backup", "keys", "periodic"})
_SQLITE = "django.db.backends.sqlite3"
# An incomplete file is discarded anyway, so its journal doesn't need to survive a crash.
_NEW_FILE = "PRAGMA journal_mode=MEMORY; PRAGMA synchronous=OFF"
# PostgreSQL keeps listing a connection briefly after it closes.
_LEAVING_S = 2.0
_POOLER_HINT = (
    "A connection pooler keeps idle connections open. Close them (RECONNECT in PgBouncer's console), and run this "
    "command with a URL that points directly to PostgreSQL."
)


@contextmanager
def open_temporary_connection(alias: str, settings: Mapping[str, Any]) -> Iterator[BaseDatabaseWrapper]:
    """Add a temporary Django database connection named `alias`. Only the current thread can use it."""
    connections[alias] = ConnectionHandler({DEFAULT_DB_ALIAS: {}, alias: dict(settings)})[alias]
    try:
        yield connections[alias]
    finally:
        connections[alias].close()
        del connections[alias]


@contextmanager
def switch_default_database(settings: Mapping[str, Any]) -> Iterator[None]:
    """Close Warren's database, and send the current thread's queries to another one during the block."""
    previous = connections[DEFAULT_DB_ALIAS]
    previous.close()
    try:
        with open_temporary_connection(DEFAULT_DB_ALIAS, settings):
            yield
    finally:
        connections[DEFAULT_DB_ALIAS] = previous


def is_corruption(error: DatabaseError) -> bool:
    """Return whether SQLite failed because its file is damaged."""
    return getattr(error.__cause__, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB"))


def build_writable_sqlite_settings(path: Path) -> dict[str, Any]:
    return {"ENGINE": _SQLITE, "NAME": str(path), "OPTIONS": {"init_command": _NEW_FILE}}


def build_read_only_sqlite_settings(path: Path) -> dict[str, Any]:
    """Return Django database settings that open an untrusted SQLite file read-only."""
    return {
        "ENGINE": _SQLITE,
        "NAME": build_read_only_uri(path),
        "OPTIONS": {"init_command": "PRAGMA trusted_schema=OFF"},
    }


@contextmanager
def begin_consistent_read(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Run the block in a transaction with a consistent view of the database, without blocking writers."""
    if connection.vendor != "sqlite":
        with transaction.atomic(using=connection.alias):
            with connection.cursor() as cursor:
                cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            yield
        return
    # On SQLite, `atomic` takes the write lock immediately (see dashboard.settings), which would stop polling.
    with connection.cursor() as cursor:
        cursor.execute("BEGIN DEFERRED")
    try:
        yield
    finally:
        with connection.cursor() as cursor:
            cursor.execute("ROLLBACK")


def is_same_database(first: BaseDatabaseWrapper, second: BaseDatabaseWrapper) -> bool:
    """Return whether two connections use the same PostgreSQL database, even if their URLs differ."""
    return first.vendor == second.vendor == "postgresql" and _fetch_database_identity(
        first
    ) == _fetch_database_identity(second)


def _fetch_database_identity(connection: BaseDatabaseWrapper) -> tuple[Any, ...]:
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_database(), pg_postmaster_start_time()")
        return tuple(cursor.fetchone())


def require_exclusive_access(connection: BaseDatabaseWrapper) -> None:
    """Raise BackupError if another process, on any machine, has the database open."""
    if connection.vendor == "sqlite":
        try:
            with connection.cursor() as cursor:
                # Leaving WAL mode fails if another connection is open. Afterward, a transaction locks out other
                # writers.
                cursor.execute("PRAGMA journal_mode=DELETE")
        except OperationalError as error:
            raise BackupError(_describe_database_in_use(connection, "another process")) from error
        except DatabaseError as error:
            # No other process can use a file that SQLite can't open.
            if not is_corruption(error):
                raise
        return
    end = clock.monotonic() + _LEAVING_S
    while (others := _count_other_connections(connection))[0] and clock.monotonic() < end:
        clock.sleep(0.05)
    count, hosts = others
    if count:
        message = _describe_database_in_use(
            connection, f"{count} other {pluralize('connection', count)} (from {hosts})"
        )
        raise BackupError(f"{message} {_POOLER_HINT}" if is_behind_connection_pooler(connection) else message)


def _count_other_connections(connection: BaseDatabaseWrapper) -> tuple[int, str]:
    """Count the database user's other connections to this database. Return the count and their hosts."""
    with connection.cursor() as cursor:
        # Otherwise, the statistics stay cached for the whole transaction.
        cursor.execute("SELECT pg_stat_clear_snapshot()")
        cursor.execute(
            "SELECT count(*), string_agg(DISTINCT coalesce(host(client_addr), 'this machine'), ', ') "
            "FROM pg_stat_activity WHERE datname = current_database() AND usename = current_user "
            "AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )
        count, hosts = cursor.fetchone()
    return count, hosts


def get_backup_app_labels() -> frozenset[str]:
    """Return the labels of the Django apps that are backed up: Warren's own apps and allauth's MFA app."""
    return frozenset(app.label for app in apps.get_app_configs() if app.name.startswith(OWN_APPS)) - _LOCAL_APPS


def describe_database(connection: BaseDatabaseWrapper) -> str:
    """Return a description of the database to show to the user. It never includes the password."""
    settings = connection.settings_dict
    if connection.vendor == "sqlite":
        return f"the database file {settings['NAME']}"
    return f"the database {settings['NAME']} on {settings['HOST'] or 'this machine'}"


def _describe_database_in_use(connection: BaseDatabaseWrapper, who: str) -> str:
    return f"Stop Warren first, on every machine: {describe_database(connection)} is in use by {who}."
