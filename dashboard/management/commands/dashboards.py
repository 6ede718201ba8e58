"""`warren dashboards`, which is implemented in `dashboard.integrations.cli.dashboards`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
