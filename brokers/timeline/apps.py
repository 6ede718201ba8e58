"""The timeline's Django app."""

import importlib
from typing import Any

from django.apps import AppConfig

from brokers.metrics.series.signals import definitions_fetched


class TimelineConfig(AppConfig):
    """The app that detects changes each time a broker's definitions are fetched."""

    name = "brokers.timeline"
    label = "timeline"

    def ready(self) -> None:
        from brokers.access.usage.authors import authors_stored  # noqa: PLC0415 - it imports models

        authors_stored.connect(_record_change_authors, dispatch_uid="timeline")
        definitions_fetched.connect(_record_changes, dispatch_uid="timeline")


def _record_change_authors(broker_id: int, since_ms: int, **_: Any) -> None:
    importlib.import_module("brokers.timeline.authors").record_change_authors(broker_id, since_ms)


def _record_changes(broker: Any, definitions: Any, began_ms: int, **_: Any) -> None:
    """Record the changes found by a poll. The recorder is imported lazily, so that only polling workers load it."""
    from brokers.jobs.periodic.parts import run_part  # noqa: PLC0415 - it imports models

    record = importlib.import_module("brokers.timeline.recorder").record_changes
    run_part(
        "Timeline recording",
        broker.pk,
        lambda: record(broker, definitions, began_ms),
        default=None,
        limit_s=120,
        threads=1,
    )
