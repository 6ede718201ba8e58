"""`warren brokers`, which is implemented in `dashboard.integrations.cli.brokers`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
