"""Checks the database, the clock and audit log forwarding."""

import sqlite3
from collections.abc import Iterator

from django.conf import settings
from django.db import connection

from brokers.core import clock
from brokers.polling.models import PollState
from dashboard.accounts.models import AuditEntry
from dashboard.audit_log.forwarding import get_forwarding_status
from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.data_folder import COMMAND
from dashboard.core.config.keys.fingerprints import list_own_fingerprints
from dashboard.core.config.keys.required import WrongKeysError, load_required_keys, verify_data_is_readable
from dashboard.core.config.postgresql import is_behind_connection_pooler
from dashboard.install.schema import list_unapplied_migrations, list_unknown_migrations
from dashboard.install.supervisor.start_checks import STORAGE_REMEDY, describe_database_settings

# The maximum clock skew. Each machine computes due times and ages with its own clock.
_MOST_APART_S = 2.0
# The SQLite release that fixed the WAL-reset bug, and its backports: https://sqlite.org/wal.html#walresetbug
_WAL_RESET_FIX = (3, 51, 3)
_WAL_RESET_BACKPORTS = {(3, 44): (3, 44, 6), (3, 50): (3, 50, 7)}


def check_database() -> Finding:
    """Check that the database responds. Raises DatabaseError."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")
    route = " through a connection pooler" if is_behind_connection_pooler(connection) else ""
    return Finding("Database", f"Connected to {describe_database_settings(connection.settings_dict)}{route}.")


def describe_database_error(error: Exception) -> Finding:
    lines = str(error).strip().splitlines() or [type(error).__name__]
    return Finding(
        "Database",
        f"Warren cannot use {describe_database_settings(connection.settings_dict)}: {lines[0]}.",
        STORAGE_REMEDY
        if connection.vendor == "sqlite"
        else "Check that the database server is running, and check the host, user and password in WARREN_DATABASE_URL.",
    )


def check_sqlite_version() -> Iterator[Finding]:
    version = sqlite3.sqlite_version_info
    if connection.vendor == "sqlite" and version < _WAL_RESET_BACKPORTS.get(version[:2], _WAL_RESET_FIX):
        yield Finding(
            "SQLite",
            f"Version {sqlite3.sqlite_version} has a rare bug that can corrupt the database (the WAL-reset bug), "
            "unless your distribution has patched it.",
            "Use a Python with SQLite 3.51.3 or later, Warren's container image, or PostgreSQL. Keep regular backups.",
            is_warning=True,
        )


def check_migrations() -> Finding:
    """Check that the database has this version's migrations. Raises DatabaseError."""
    if list_unapplied_migrations():
        named = describe_database_settings(connection.settings_dict)
        return Finding("Migrations", f"Migrations are missing in {named}.", f"Run `{COMMAND} prepare`.")
    return Finding("Migrations", "All migrations are applied.")


def check_data_was_not_moved() -> Iterator[Finding]:
    """Polls and replays would run on both databases. A later restore or move into this one makes it current again."""
    last = AuditEntry.objects.filter(action__in=("backup.move", "backup.restore")).order_by("at", "id").last()
    if last and last.intent.get("finished"):
        yield Finding(
            "Database",
            f"The data in this database was moved to {last.intent['to']}.",
            f"Set WARREN_DATABASE_URL to that database. To return to this one, run `{COMMAND} restore --replace FILE`.",
        )


def check_for_newer_schema() -> Iterator[Finding]:
    if unknown := list_unknown_migrations():
        named = describe_database_settings(connection.settings_dict)
        yield Finding(
            "Migrations",
            f"A newer version of Warren has migrated {named} ({unknown[-1]}).",
            "Run that version here too, or roll back with the backup from before the upgrade.",
        )


def check_keys_still_match() -> Finding:
    """Check that a running process can still read the database's secrets.

    Unlike the startup check, this ignores other processes, so that one with a wrong key can't stop the healthy ones.
    """
    try:
        if not load_required_keys() <= {*list_own_fingerprints()}:
            verify_data_is_readable()
    except WrongKeysError as error:
        return Finding("Keys", error.detail, error.remedy)
    return Finding("Keys", "The key list matches the database.")


def check_clock() -> Finding:
    """Check that this machine's clock agrees with the database server's and is not behind the last poll."""
    if connection.vendor == "postgresql":
        before = clock.now_s()
        with connection.cursor() as cursor:
            cursor.execute("SELECT extract(epoch FROM clock_timestamp())")
            server_time = float(cursor.fetchone()[0])
        apart = server_time - (before + clock.now_s()) / 2
        if abs(apart) > _MOST_APART_S:
            return Finding(
                "Clock",
                f"This machine's clock is {abs(apart):.0f} s {'behind' if apart > 0 else 'ahead of'} the database "
                "server's clock.",
                "Synchronize the clocks of all machines with NTP.",
            )
    last_ms = PollState.objects.order_by("-last_ok_ms").values_list("last_ok_ms", flat=True)
    ahead_s = (next((at_ms for at_ms in last_ms if at_ms), 0) / 1000) - clock.now_s()
    if ahead_s > _MOST_APART_S:
        return Finding(
            "Clock",
            f"The last poll's timestamp is {ahead_s:.0f} s in the future. A clock was set back or is out of sync.",
            "Synchronize the clocks of all machines with NTP. If this clock is correct, run drop_future_history.",
        )
    return Finding("Clock", "Consistent with the stored history.")


def check_audit_forwarding() -> list[Finding]:
    """Report whether audit log forwarding works, if it is configured. Raises DatabaseError."""
    from dashboard.audit_log.transports import find_connection_error  # noqa: PLC0415 - probes don't need HTTP clients

    status, destination = get_forwarding_status(), settings.WARREN_AUDIT_FORWARD
    if status is None or destination is None:
        return []
    error = status.error or find_connection_error(destination)
    pending = f"Pending entries for {status.destination}: {status.pending:,}."
    remedy = "Check the receiver and WARREN_AUDIT_FORWARD. Warren retries automatically." if error else ""
    return [Finding("Audit forwarding", f"{error} {pending}".strip(), remedy)]
