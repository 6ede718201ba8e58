"""`warren brokers`, which is implemented in `dashboard.integrations.cli.brokers`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
