"""Django app configuration for the dashboard's template tags and management commands."""

import importlib
from functools import partial
from typing import TYPE_CHECKING

from django.apps import AppConfig
from django.conf import settings
from django.urls import register_converter

from dashboard.core.ids import IdConverter

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob

_JOB_MODULES = {
    "messages.publish": "dashboard.messages.actions.publish_job",
    "operations.many": "dashboard.operations.actions.batch_operations",
    "operations.undo": "dashboard.operations.actions.undo",
    "definitions.import": "dashboard.cluster.actions.definitions_import",
    "operations.check": "dashboard.operations.actions.outcome_checks",
}
_FAILURE_SIGNALS = {
    "queue_scanned": "brokers.messages.index.signals",
    "archive_scanned": "brokers.messages.index.signals",
    "failures_collected": "brokers.messages.index.signals",
    "replay_checked": "brokers.messages.signals",
}


class DashboardConfig(AppConfig):
    name = "dashboard"
    label = "dashboard"

    def ready(self) -> None:
        """Create the Celery application, connect signal receivers and register the job types.

        This setup can't happen at import time, because Warren's process supervisor and demo import the `dashboard`
        package without setting up Django.
        """
        if settings.WARREN_LOG_FORMAT == "json":
            importlib.import_module("dashboard.core.config.json_logs").log_warnings_and_uncaught_exceptions()
        register_converter(IdConverter, "id")
        importlib.import_module("dashboard.celery")
        importlib.import_module("brokers.notifications.removal")
        for name, module in _FAILURE_SIGNALS.items():
            signal = getattr(importlib.import_module(module), name)
            signal.connect(partial(_receive_failure_signal, name), weak=False, dispatch_uid="failures")
        register = importlib.import_module("brokers.jobs.kinds").register_job_kind
        for kind, module in _JOB_MODULES.items():
            register(kind, partial(_run_job, module))
        access = importlib.import_module("brokers.access.jobs")
        run_plan = partial(_run_job, "dashboard.access.actions.confirmation")
        register(access.KIND, run_plan, longest_step_s=access.LONGEST_STEP_S)


def _run_job(module: str, running: RunningJob) -> None:
    """The import is deferred so that only the worker that runs the job loads the module."""
    importlib.import_module(module).run(running)


def _receive_failure_signal(name: str, **arguments: object) -> None:
    """The import is deferred so that only the process that sends the signal loads its receiver."""
    getattr(importlib.import_module("brokers.problems.scans"), f"on_{name}")(**arguments)
