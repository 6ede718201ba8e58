"""Django's handle on the dashboard itself: its template tags and commands."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from django.apps import AppConfig
from django.urls import register_converter

from dashboard.ids import IdConverter

if TYPE_CHECKING:
    from brokers.jobs.running_job import RunningJob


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
        importlib.import_module("brokers.jobs.kinds").register("operations.many", _run_operations)


def _run_operations(running: RunningJob) -> None:
    """Do an operation to many things. Only workers of jobs need the module for it."""
    importlib.import_module("dashboard.acting.batch_operations").run(running)
