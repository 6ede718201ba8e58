"""`warren readiness`, which is implemented in `dashboard.integrations.cli.readiness`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
