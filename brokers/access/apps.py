"""Django's handle on this package."""

from django.apps import AppConfig


class AccessConfig(AppConfig):
    """The tables of brokers.access."""

    name = "brokers.access"
    label = "access"

    def ready(self) -> None:
        """Follow the readings of definitions."""
        from brokers.access import jobs  # noqa: PLC0415 - models are there only now

        jobs.register()
