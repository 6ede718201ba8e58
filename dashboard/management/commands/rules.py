"""`warren rules`, which is implemented in `dashboard.integrations.cli.rules`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
