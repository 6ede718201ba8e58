"""`warren search`, which is implemented in `dashboard.integrations.cli.search`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    help = "Search scanned and archived messages. Exits with status 1 if none match."
