"""A Celery beat scheduler that skips tasks that have no work to do.

Twice a second, the scheduler queries the database for pending work. Such a query costs a tenth as much as sending a
task to a worker. The beat process never imports the task modules (see `dashboard.install.supervisor.beat_loader`).
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

import django
from celery import beat

from brokers import clock
from dashboard.install.checks.monitor import record_loop

django.setup()

from django.db import DatabaseError, close_old_connections  # noqa: E402 - settings come first

from brokers.alerts.due_check import has_due_notifications, has_unresponsive_brokers  # noqa: E402 - as above
from brokers.auto_scans.due_check import has_due_auto_scans  # noqa: E402 - as above
from brokers.collect.due_check import is_anything_due  # noqa: E402 - as above
from brokers.jobs.due_check import has_due_follow_ups, has_waiting_jobs  # noqa: E402 - as above
from brokers.probe.due_check import has_due_probes  # noqa: E402 - as above
from brokers.usage.due_check import has_listeners_to_start  # noqa: E402 - as above
from dashboard.audit_log.due_check import has_entries_ready_to_forward  # noqa: E402 - as above
from dashboard.problems.notifications.due_check import has_pending_notifications  # noqa: E402 - as above

logger = logging.getLogger(__name__)

# These tasks are sent only if a database query finds work for them.
_HAS_WORK: dict[str, Callable[[int], bool]] = {
    "brokers.collect.tasks.dispatch": is_anything_due,
    "brokers.jobs.tasks.look": has_waiting_jobs,
    "brokers.messages.tasks.watch_replays": has_due_follow_ups,
    "brokers.alerts.delivery.deliver": has_due_notifications,
    "dashboard.notifying.tasks.notify": has_pending_notifications,
    "brokers.alerts.tasks.look_at_silent": has_unresponsive_brokers,
    "brokers.auto_scans.tasks.start_due_scans": has_due_auto_scans,
    "brokers.probe.tasks.probe_due": has_due_probes,
    "brokers.usage.tasks.start_listeners": has_listeners_to_start,
    "dashboard.audit_log.forwarding.forward_entries": has_entries_ready_to_forward,
}


class Scheduler(beat.Scheduler):
    """A Celery beat scheduler that keeps its schedule in memory only."""

    def adjust(self, n: float, drift: float = 0.0) -> float:
        """Wake up on time. By default, Celery wakes up 10 ms early and busy-waits until the task is due."""
        return n + drift

    def apply_entry(self, entry: beat.ScheduleEntry, producer: Any = None) -> None:
        """Send the entry's task, unless it has no work to do."""
        record_loop("beat")
        has_work = _HAS_WORK.get(entry.task or "")
        if has_work is None or _should_send_task(has_work):
            super().apply_entry(entry, producer=producer)


def _should_send_task(has_work: Callable[[int], bool]) -> bool:
    close_old_connections()
    try:
        return has_work(clock.now_ms())
    except DatabaseError as error:
        # Send the task anyway, so that the worker reports the database problem.
        logger.debug("Could not check for due work: %s", error)
        return True
