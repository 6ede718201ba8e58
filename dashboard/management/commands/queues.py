"""`warren queues`, which is implemented in `dashboard.integrations.cli.queues`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
