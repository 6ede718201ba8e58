"""Django app configuration for automatic scans."""

from django.apps import AppConfig
from django.utils.module_loading import import_string

from brokers.auto_scans.collecting import COLLECT


class AutoScansConfig(AppConfig):
    name = "brokers.auto_scans"
    label = "auto_scans"

    def ready(self) -> None:
        from brokers.jobs.kinds import register_job_kind  # noqa: PLC0415 - it imports models

        # The job's code is imported lazily to keep startup fast.
        run = "brokers.auto_scans.collecting.job.run_collecting"
        register_job_kind(COLLECT, lambda running: import_string(run)(running))
