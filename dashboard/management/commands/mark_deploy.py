"""`warren mark_deploy`, which is implemented in `dashboard.integrations.cli.mark_deploy`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
