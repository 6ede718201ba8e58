"""Keeps Compose from starting an empty Warren on an external database while the bundled database has the data."""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Final

import dj_database_url
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, DatabaseError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from brokers.registry.models import Broker
from dashboard.accounts.models import User
from dashboard.common.process_checks.finding import Finding
from dashboard.install.backup.databases import is_same_database, open_temporary_connection

_EMPTY: Final = "Nothing was changed: the database in WARREN_DATABASE_URL is empty"
_START_EMPTY: Final = "To start with an empty Warren, add the line WARREN_BUNDLED_DATABASE_URL= to .env."


def check_bundled_database_responds() -> Iterator[Finding]:
    if not _needs_comparison():
        return
    try:
        with _connect() as bundled:
            bundled.ensure_connection()
    except (DatabaseError, ValueError) as error:
        # A parser's error could quote the password.
        reason = str(error).partition("\n")[0] if isinstance(error, DatabaseError) else "its URL is invalid"
        yield Finding(
            "Database",
            f"{_EMPTY}, and Warren can't check whether the bundled database has data: {reason}.",
            f"Start the postgres service, and check POSTGRES_PASSWORD. {_START_EMPTY}",
        )


def check_no_data_is_left_behind() -> Iterator[Finding]:
    if not _needs_comparison():
        return
    with _connect() as bundled:
        # If both URLs name one database, another `prepare` may have just filled it.
        is_left_behind = _has_data(bundled) and not is_same_database(bundled, connections[DEFAULT_DB_ALIAS])
    if is_left_behind:
        yield Finding(
            "Database",
            f"{_EMPTY}, but the bundled database has Warren's data.",
            "To keep the data, unset WARREN_DATABASE_URL. You can then copy the data with `warren move-to URL`: see "
            f"“Use an external database” in docker/README.md. {_START_EMPTY}",
        )


def _needs_comparison() -> bool:
    return bool(settings.WARREN_BUNDLED_DATABASE_URL) and not _has_data(connections[DEFAULT_DB_ALIAS])


def _connect() -> AbstractContextManager[BaseDatabaseWrapper]:
    database = dj_database_url.parse(settings.WARREN_BUNDLED_DATABASE_URL)
    options = {"connect_timeout": 5, **database.get("OPTIONS", {})}
    return open_temporary_connection("bundled", {**database, "OPTIONS": options})


def _has_data(database: BaseDatabaseWrapper) -> bool:
    """Return whether a database has a member or a broker. This works with the schema of any release."""
    introspection = database.introspection
    models = introspection.installed_models(introspection.table_names())
    return any(model in models and model.objects.using(database.alias).exists() for model in (User, Broker))
