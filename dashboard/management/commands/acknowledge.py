"""`warren acknowledge`, which is implemented in `dashboard.integrations.cli.acknowledge`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
