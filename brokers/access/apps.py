"""Django app configuration for brokers.access."""

from django.apps import AppConfig


class AccessConfig(AppConfig):
    name = "brokers.access"
    label = "access"

    def ready(self) -> None:
        from brokers.access import authors, jobs  # noqa: PLC0415 - models are there only now
        from brokers.access.usage.authors import authors_stored  # noqa: PLC0415

        jobs.connect_signals()
        authors_stored.connect(authors.record_access_change_authors, dispatch_uid="access")
