"""`warren readiness`, which is implemented in `dashboard.integrations.cli.readiness`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    help = (
        "Show the upgrade path to a RabbitMQ version, and the objects and clients that the upgrade affects. "
        "Exit status: 0 if nothing is known to break, 1 if the broker isn't ready or the check is incomplete, "
        "2 for an error."
    )
