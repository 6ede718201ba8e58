"""`warren route`, which is implemented in `dashboard.integrations.cli.route`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
