"""`warren problems`, which is implemented in `dashboard.integrations.cli.problems`."""

from dashboard.management.base import RemoteCommand


class Command(RemoteCommand):
    pass
