"""`warren queues`, which is implemented in `dashboard.integrations.cli.queues`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
