"""Django app configuration for the flow probe and load tests."""

from typing import TYPE_CHECKING

from django.apps import AppConfig

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob


class ProbeConfig(AppConfig):
    name = "brokers.cluster.probe"
    label = "probe"

    def ready(self) -> None:
        from brokers.cluster.probe.load.runs import KIND  # noqa: PLC0415
        from brokers.jobs import kinds  # noqa: PLC0415 - models are there only now

        kinds.register_job_kind(KIND, _run_load_test)


def _run_load_test(running: RunningJob) -> None:
    from brokers.cluster.probe.load import job  # noqa: PLC0415 - only workers of jobs need it

    job.run_load_test(running)
