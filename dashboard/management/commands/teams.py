"""`warren teams`, which is implemented in `dashboard.integrations.cli.teams`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
