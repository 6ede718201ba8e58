"""`warren load`, which is implemented in `dashboard.integrations.cli.load`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
