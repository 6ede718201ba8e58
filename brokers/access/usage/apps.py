"""The Django app for usage."""

import importlib
from typing import Any

from django.apps import AppConfig

from brokers.metrics.series.signals import definitions_fetched


class UsageConfig(AppConfig):
    name = "brokers.access.usage"
    label = "usage"

    def ready(self) -> None:
        definitions_fetched.connect(_record_user_activity_after_poll, dispatch_uid="usage")


def _record_user_activity_after_poll(broker: Any, definitions: Any, **_: Any) -> None:
    """Import the polling module only now, so that processes that never poll don't load it."""
    from brokers.jobs.periodic.parts import run_part  # noqa: PLC0415 - it imports models

    record = importlib.import_module("brokers.access.usage.polling").record_user_activity_after_poll
    run_part("Usage recording", broker.pk, lambda: record(broker, definitions), default=None, limit_s=120, threads=1)
