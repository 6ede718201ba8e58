"""Error handling shared by the local `rules`, `teams` and `dashboards` commands."""

from collections.abc import Iterator
from contextlib import contextmanager

from django.core.management.base import CommandError

from brokers.alerts.files.rules_file import RulesFileError
from dashboard.accounts.audit import ActionRefusedError


@contextmanager
def convert_file_errors() -> Iterator[None]:
    """Raise CommandError if a file is invalid or its changes are refused."""
    try:
        yield
    except (RulesFileError, ActionRefusedError) as error:
        raise CommandError(f"{error}\nNothing was changed.") from error
