"""`warren restart_check`, which is implemented in `dashboard.integrations.cli.restart_check`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
