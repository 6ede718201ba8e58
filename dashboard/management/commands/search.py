"""`warren search`, which is implemented in `dashboard.integrations.cli.search`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
