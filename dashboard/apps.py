"""Django's handle on the dashboard itself: its template tags and commands."""

from __future__ import annotations

import importlib
from functools import partial
from typing import TYPE_CHECKING

from django.apps import AppConfig
from django.urls import register_converter

from dashboard.ids import IdConverter

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob

_JOB_MODULES = {
    "operations.many": "dashboard.acting.batch_operations",
    "operations.undo": "dashboard.acting.undo",
    "definitions.import": "dashboard.acting.definitions_import",
    "operations.check": "dashboard.acting.outcome_checks",
}


class DashboardConfig(AppConfig):
    """The dashboard has no tables of its own; those of people are in dashboard.accounts."""

    name = "dashboard"
    label = "dashboard"

    def ready(self) -> None:
        """Make the Celery application, so that every process with Django in it sends its tasks through it.

        And listen for rules and brokers that are deleted.

        Here and not on importing the package, since the supervisor and the demo are processes without Django.
        """
        register_converter(IdConverter, "id")
        importlib.import_module("dashboard.celery")
        importlib.import_module("dashboard.notifying.removal")
        # A table beside those of the app's own module of models.
        importlib.import_module("brokers.access.accepted_risks")
        register = importlib.import_module("brokers.jobs.kinds").register
        for kind, module in _JOB_MODULES.items():
            register(kind, partial(_run_job, module))
        access = importlib.import_module("brokers.access.jobs")
        run_plan = partial(_run_job, "dashboard.acting.access_confirmation")
        register(access.KIND, run_plan, longest_step_s=access.LONGEST_STEP_S)


def _run_job(module: str, running: RunningJob) -> None:
    """Import a job's module only in the worker that runs it."""
    importlib.import_module(module).run(running)
