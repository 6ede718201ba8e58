"""Celery's beat, in memory, which sends a frequent task only when it has work.

Whether a broker is due or a job waits is checked twice a second, and mostly the answer is no. Asking the database
here costs a tenth of sending a message to a worker that asks it.

Beat runs no task, so it imports none: see dashboard.beat_loader.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

import django
from celery import beat

django.setup()

from django.db import DatabaseError, close_old_connections  # noqa: E402 - settings come first

from brokers.alerts.due_check import any_due, any_silent  # noqa: E402 - as above
from brokers.collect.due_check import anything_due  # noqa: E402 - as above
from brokers.jobs.due_check import any_job_waits  # noqa: E402 - as above
from brokers.leases import now_ms  # noqa: E402 - as above
from brokers.probe.due_check import any_probe_due  # noqa: E402 - as above
from dashboard.notifying.due_check import anything_to_tell  # noqa: E402 - as above

logger = logging.getLogger(__name__)

# Tasks that are sent only where the database says that there is something to do.
_HAS_WORK: dict[str, Callable[[int], bool]] = {
    "brokers.collect.tasks.dispatch": anything_due,
    "brokers.jobs.tasks.look": any_job_waits,
    "brokers.alerts.delivery.deliver": any_due,
    "dashboard.notifying.tasks.notify": anything_to_tell,
    "brokers.alerts.tasks.look_at_silent": any_silent,
    "brokers.probe.tasks.probe_due": any_probe_due,
}


class Scheduler(beat.Scheduler):
    """Remembers nothing: what it sends says only that a moment has come."""

    def apply_entry(self, entry: beat.ScheduleEntry, producer: Any = None) -> None:
        """Send an entry's task, where it may find anything to do."""
        has_work = _HAS_WORK.get(entry.task or "")
        if has_work is None or _may_have_work(has_work):
            super().apply_entry(entry, producer=producer)


def _may_have_work(has_work: Callable[[int], bool]) -> bool:
    close_old_connections()
    try:
        return has_work(now_ms())
    except DatabaseError as error:
        # The worker says what is the matter, and what it means.
        logger.debug("Could not check for due work: %s", error)
        return True
