"""Database, Redis and clock."""

from __future__ import annotations

import time
from urllib.parse import urlsplit

from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connection, connections
from django.db.migrations.executor import MigrationExecutor

from brokers.collect.models import PollState
from dashboard.data_folder import COMMAND
from dashboard.install.finding import Finding
from dashboard.supervisor.start_checks import database_named

# Due times and ages go by each machine's own clock.
_MOST_APART_S = 2.0
_TIMEOUT_S = 5.0


def database() -> Finding:
    """Tell whether the database answers and has the tables of this version."""
    named = database_named(connection.settings_dict)
    try:
        executor = MigrationExecutor(connections[DEFAULT_DB_ALIAS])
        missing = len(executor.migration_plan(executor.loader.graph.leaf_nodes()))
        unknown = [key for key in executor.loader.applied_migrations if key not in executor.loader.graph.nodes]
    except DatabaseError as error:
        lines = str(error).strip().splitlines() or [type(error).__name__]
        return Finding(
            "Database",
            f"Warren cannot use {named}: {lines[0]}.",
            "Check that the database server is running, and check the host, user and password in WARREN_DATABASE_URL.",
        )
    if missing:
        return Finding("Database", f"{missing} migrations are missing in {named}.", f"Run `{COMMAND} prepare`.")
    if unknown:
        return Finding(
            "Database",
            f"A newer version of Warren has migrated {named} ({unknown[-1][0]}.{unknown[-1][1]}).",
            "Upgrade this installation to the same version.",
        )
    return Finding("Database", f"Connected to {named}. The schema is up to date.")


def redis() -> Finding:
    """Tell whether what carries messages between beat and workers answers."""
    if not settings.WARREN_REDIS_URL:
        return Finding("Redis", "Not used. Processes communicate through files in the data folder.")
    at = urlsplit(settings.WARREN_REDIS_URL)
    named = f"{at.hostname}:{at.port or 6379}"
    try:
        from redis import Redis, RedisError  # noqa: PLC0415 - an optional dependency
    except ImportError:
        return Finding(
            "Redis",
            "The Python package redis is not installed.",
            "Install redis in Warren's environment, or install Warren as warren[machines].",
        )
    try:
        with Redis.from_url(
            settings.WARREN_REDIS_URL, socket_timeout=_TIMEOUT_S, socket_connect_timeout=_TIMEOUT_S
        ) as client:
            client.ping()
    except (RedisError, ValueError) as error:
        return Finding(
            "Redis",
            f"Can't connect to {named}: {str(error).rstrip('.')}.",
            "Check that Redis is running and that WARREN_REDIS_URL is correct.",
        )
    return Finding("Redis", f"Connected to {named}.")


def clock() -> Finding:
    """Tell whether this machine's clock agrees with the database's server and with what is stored."""
    if connection.vendor == "postgresql":
        before = time.time()
        with connection.cursor() as cursor:
            cursor.execute("SELECT extract(epoch FROM clock_timestamp())")
            server_time = float(cursor.fetchone()[0])
        apart = server_time - (before + time.time()) / 2
        if abs(apart) > _MOST_APART_S:
            return Finding(
                "Clock",
                f"This machine's clock is {abs(apart):.0f} s {'behind' if apart > 0 else 'ahead of'} the database "
                "server's clock.",
                "Synchronize the clocks of all machines with NTP.",
            )
    last_ms = PollState.objects.order_by("-last_ok_ms").values_list("last_ok_ms", flat=True)
    ahead_s = (next((at_ms for at_ms in last_ms if at_ms), 0) / 1000) - time.time()
    if ahead_s > _MOST_APART_S:
        return Finding(
            "Clock",
            f"The last poll's timestamp is {ahead_s:.0f} s in the future. A clock was set back or is out of sync.",
            "Synchronize the clocks of all machines with NTP. If this clock is correct, run drop_future_history.",
        )
    return Finding("Clock", "Consistent with the stored history.")
