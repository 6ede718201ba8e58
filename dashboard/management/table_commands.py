"""What commands that use Warren's tables share: a plain error where the tables are missing, and lookups by name."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from django.conf import settings
from django.core.management.base import CommandError
from django.db import DatabaseError, OperationalError, ProgrammingError, connection
from django.db.migrations.executor import MigrationExecutor

from brokers.registry.models import Broker
from dashboard.accounts.models import User
from dashboard.data_folder import COMMAND
from dashboard.supervisor.start_checks import database_named, running_at

_MOST_NAMED = 20


@contextmanager
def on_prepared_tables() -> Iterator[None]:
    """Run the body; where it fails because tables are missing, raise CommandError that says how they are made.

    Looked at only after a failure, since reading what migrations there are takes longer than most commands.
    """
    try:
        yield
    except (OperationalError, ProgrammingError) as error:
        if not _tables_are_missing():
            raise CommandError(f"The database returned an error:  {error}") from error
        raise CommandError(
            f"Warren's tables are missing or out of date in {_where()}. Run `{COMMAND} migrate`, or start Warren with "
            f"`{COMMAND} up`. Also check that WARREN_DATA_DIR is Warren's data folder."
        ) from error


def person(username: str) -> User:
    """Return a person. Raises CommandError that names the database."""
    user = User.objects.filter(username=username).first()
    if user is None:
        raise CommandError(
            f"There is no user named {username} in {_where()}. `{COMMAND} user list` lists all users. For another "
            "installation, set WARREN_DATA_DIR."
        )
    return user


def where_valid() -> str:
    """Say in which installation a new token or password works: every other one doesn't know it."""
    sentence = f"It works only in the Warren installation that uses {_where()}."
    if connection.vendor != "sqlite":
        return sentence
    if address := running_at(settings.WARREN_DATA_DIR):
        return f"{sentence} That installation is running at {address}."
    return f"{sentence} `{COMMAND} up` is not running there. For another installation, set WARREN_DATA_DIR."


def _tables_are_missing() -> bool:
    try:
        executor = MigrationExecutor(connection)
        return bool(executor.migration_plan(executor.loader.graph.leaf_nodes()))
    except DatabaseError:
        return False


def _where() -> str:
    return database_named(connection.settings_dict)


def broker_named(name: str) -> Broker:
    """Return a broker by its name in Warren. Raises CommandError that lists the names there are."""
    broker = Broker.objects.filter(name=name).first()
    if broker is None:
        names = list(Broker.objects.order_by("name").values_list("name", flat=True)[: _MOST_NAMED + 1])
        more = ", …" if len(names) > _MOST_NAMED else ""
        hint = (
            f"Available brokers: {', '.join(names[:_MOST_NAMED])}{more}."
            if names
            else "No brokers have been added yet."
        )
        raise CommandError(f"There is no broker named {name}. {hint}")
    return broker
