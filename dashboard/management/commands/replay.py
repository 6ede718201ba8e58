"""`warren replay`, which is implemented in `dashboard.integrations.cli.replay`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
