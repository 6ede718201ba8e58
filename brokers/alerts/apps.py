"""Django app configuration for brokers.alerts."""

from typing import TYPE_CHECKING

from django.apps import AppConfig

if TYPE_CHECKING:
    from brokers.registry.slots import ObjectIndex

EVALUATION = "Alert evaluation"
# Followed by the ID of a rule.
RULE_PART = "Alert rule"


class AlertsConfig(AppConfig):
    name = "brokers.alerts"
    label = "alerts"

    def ready(self) -> None:
        """Evaluate rules after each poll, in the process that polled."""
        from brokers.jobs.periodic.parts import run_part  # noqa: PLC0415 - models are there only now
        from brokers.metrics.series.signals import snapshot_stored  # noqa: PLC0415 - as above

        def on_snapshot_stored(*, broker_id: int, directory: ObjectIndex, **_: object) -> None:
            from brokers.alerts.evaluation.evaluate import evaluate_rules  # noqa: PLC0415 - only workers that poll need it

            # If the last evaluation is still running, the next one catches up on this snapshot.
            run_part(EVALUATION, broker_id, lambda: evaluate_rules(broker_id, directory), default=0, threads=1)

        snapshot_stored.connect(on_snapshot_stored, weak=False, dispatch_uid="alerts")
