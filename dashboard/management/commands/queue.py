"""`warren queue`, which is implemented in `dashboard.integrations.cli.queue`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
