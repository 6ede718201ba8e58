"""`warren mark_deploy`, which is implemented in `dashboard.integrations.cli.mark_deploy`."""

from dashboard.management.api_command import ApiCommand as Command  # noqa: F401 - Django loads this name
