"""`warren readiness`, which is implemented in `dashboard.integrations.cli.readiness`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
