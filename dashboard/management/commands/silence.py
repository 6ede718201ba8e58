"""`warren silence`, which is implemented in `dashboard.integrations.cli.silence`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
