"""`warren search`, which is implemented in `dashboard.integrations.cli.search`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
