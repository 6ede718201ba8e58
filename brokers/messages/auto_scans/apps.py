"""Django app configuration for automatic scans."""

from typing import TYPE_CHECKING

from django.apps import AppConfig

from brokers.messages.auto_scans.collecting import COLLECT

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob


class AutoScansConfig(AppConfig):
    name = "brokers.messages.auto_scans"
    label = "auto_scans"

    def ready(self) -> None:
        from brokers.jobs.kinds import register_job_kind  # noqa: PLC0415 - it imports models

        register_job_kind(COLLECT, _run_collecting)


def _run_collecting(running: RunningJob) -> None:
    from brokers.messages.auto_scans.collecting.job import run_collecting  # noqa: PLC0415 - keeps startup fast

    run_collecting(running)
