"""The Django app for teams."""

import importlib
from typing import Any

from django.apps import AppConfig

from brokers.metrics.series.signals import definitions_fetched


class TeamsConfig(AppConfig):
    name = "brokers.teams"
    label = "teams"

    def ready(self) -> None:
        definitions_fetched.connect(_apply_work_patterns_to_new_queues, dispatch_uid="teams")
        importlib.import_module("brokers.jobs.queue_owners").register_owner_lookup(_find_team_id)


def _find_team_id(broker_id: int, vhost: str, queue: str) -> int | None:
    from brokers.teams.ownership import find_team_id  # noqa: PLC0415 - it loads NumPy

    return find_team_id(broker_id, vhost, queue)


def _apply_work_patterns_to_new_queues(broker: Any, **_: Any) -> None:
    from brokers.jobs.periodic.parts import run_part  # noqa: PLC0415 - it imports models

    # Imported here, so that processes that never poll don't load NumPy at startup.
    apply = importlib.import_module("brokers.teams.work_overrides").apply_work_overrides
    run_part("Work pattern update", broker.pk, lambda: apply([broker]), default=None, limit_s=120)
