"""`warren restart_check`, which is implemented in `dashboard.integrations.cli.restart_check`."""

from dashboard.management.api_command import ApiCommand as Command  # noqa: F401 - Django loads this name
