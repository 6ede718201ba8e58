"""`warren problems`, which is implemented in `dashboard.integrations.cli.problems`."""

from dashboard.management.api_command import ApiCommand


class Command(ApiCommand):
    pass
