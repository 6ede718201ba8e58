"""`warren queues`, which is implemented in `dashboard.integrations.cli.queues`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    help = "List a broker's queues with their message counts, consumers and consumer lag."
