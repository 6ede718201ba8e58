"""Django's handle on this package."""

from __future__ import annotations

from typing import TYPE_CHECKING

from django.apps import AppConfig

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob


class ProbeConfig(AppConfig):
    """The tables of brokers.probe."""

    name = "brokers.probe"
    label = "probe"

    def ready(self) -> None:
        """Let workers run load tests."""
        from brokers.jobs import kinds  # noqa: PLC0415 - models are there only now
        from brokers.probe.load.runs import KIND  # noqa: PLC0415

        kinds.register(KIND, _load_test)


def _load_test(running: RunningJob) -> None:
    from brokers.probe.load import job  # noqa: PLC0415 - only workers of jobs need it

    job.run(running)
