"""Django app configuration for topology."""

from typing import Any

from django.apps import AppConfig

from brokers.metrics.series.signals import definitions_fetched


class TopologyConfig(AppConfig):
    name = "brokers.topology"
    label = "topology"

    def ready(self) -> None:
        definitions_fetched.connect(_save_topologies, dispatch_uid="topology")


def _save_topologies(broker: Any, definitions: Any, began_ms: int, **_: Any) -> None:
    from brokers.jobs.periodic.parts import run_part  # noqa: PLC0415 - it imports models
    from brokers.topology.stored import save_polled_topologies  # noqa: PLC0415 - it imports models

    run_part(
        "Topology update",
        broker.pk,
        lambda: save_polled_topologies(broker.pk, definitions, began_ms),
        default=None,
        limit_s=120,
    )
