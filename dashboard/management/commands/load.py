"""`warren load`, which is implemented in `dashboard.integrations.cli.load`."""

from dashboard.management.api_command import ApiCommand as Command  # noqa: F401 - Django loads this name
