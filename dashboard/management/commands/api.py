"""`warren api`, which is implemented in `dashboard.integrations.cli.api`."""

from dashboard.management.api_command import ApiCommand as Command  # noqa: F401 - Django loads this name
