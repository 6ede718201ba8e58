"""`warren brokers`, which is implemented in `dashboard.integrations.cli.brokers`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    help = "List the brokers that your API token can see."
