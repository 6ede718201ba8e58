"""Helpers for commands that use the database: a clear error for missing tables, and lookups by name."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError
from django.db import OperationalError, ProgrammingError, connection

from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import User
from dashboard.core.config.data_folder import COMMAND
from dashboard.core.config.keys.required import WrongKeysError, verify_and_record_keys
from dashboard.install.schema import list_unapplied_migrations, list_unknown_migrations
from dashboard.install.supervisor.start_checks import describe_database_settings, get_url_of_running_instance

_MOST_NAMED = 20


@contextmanager
def convert_db_errors_to_command_errors() -> Iterator[None]:
    try:
        yield
    except (OperationalError, ProgrammingError) as error:
        raise CommandError(f"The database returned an error: {error}") from error


@contextmanager
def use_database() -> Iterator[None]:
    """Raise CommandError for a database error, and before the block's first query if the database doesn't match.

    Some commands only read a file, and work without a database.
    """
    is_checked = False

    def check_first(execute: Callable[..., Any], *arguments: Any) -> Any:
        nonlocal is_checked
        if not is_checked:
            is_checked = True
            require_matching_database()
        return execute(*arguments)

    with convert_db_errors_to_command_errors(), connection.execute_wrapper(check_first):
        yield


def require_matching_database() -> None:
    if list_unknown_migrations():
        raise CommandError(f"A newer version of Warren has migrated {_describe_database()}. Use that version.")
    if list_unapplied_migrations():
        raise CommandError(
            f"Warren's tables are missing or out of date in {_describe_database()}. "
            f"Run `{COMMAND} prepare`, or start Warren with "
            f"`{COMMAND} up`. Also check that WARREN_DATA_DIR is Warren's data folder."
        )


def require_usable_keys() -> None:
    """Raise CommandError if this command would encrypt data that Warren's processes can't decrypt, or the reverse."""
    try:
        verify_and_record_keys()
    except WrongKeysError as error:
        raise CommandError(str(error)) from error


def get_user_by_name(username: str) -> User:
    """Return the user with this username. Raises CommandError if there is none."""
    user = User.objects.filter(username=username).first()
    if user is None:
        raise CommandError(
            f"There is no user named {username} in {_describe_database()}. `{COMMAND} user list` lists all users. "
            "For another "
            "installation, set WARREN_DATA_DIR."
        )
    return user


def describe_current_installation() -> str:
    """Return a note that says which Warren installation a new token or password is valid for."""
    detail = f"It works only in the Warren installation that uses {_describe_database()}."
    if connection.vendor != "sqlite":
        return detail
    if address := get_url_of_running_instance(settings.WARREN_DATA_DIR):
        return f"{detail} That installation is running at {address}."
    return f"{detail} `{COMMAND} up` is not running there. For another installation, set WARREN_DATA_DIR."


def _describe_database() -> str:
    return describe_database_settings(connection.settings_dict)


def find_team_by_name(name: str | None) -> Team | None:
    """Return None without a name. Raises CommandError if there is no such team."""
    team = Team.objects.filter(name__iexact=name).first() if name else None
    if name is not None and team is None:
        raise CommandError(f"There is no team named {name}.")
    return team


def get_broker_by_name(name: str) -> Broker:
    """Return the broker with this name. Raises a CommandError that lists the available names."""
    broker = Broker.objects.filter(name=name).first()
    if broker is None:
        names = list(Broker.objects.order_by("name").values_list("name", flat=True)[: _MOST_NAMED + 1])
        more = ", …" if len(names) > _MOST_NAMED else ""
        if names:
            hint = f"Available brokers: {', '.join(names[:_MOST_NAMED])}{more}."
        else:
            hint = "No brokers have been added yet."
        raise CommandError(f"There is no broker named {name}. {hint}")
    return broker
