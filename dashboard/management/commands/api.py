"""`warren api`, which is implemented in `dashboard.integrations.cli.api`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
