"""A Celery beat scheduler that skips tasks that have no work to do.

The beat process never imports the task modules (see `dashboard.install.supervisor.beat_loader`).
"""

from __future__ import annotations

import datetime as dt
import logging
from typing import Any

import django
from celery import beat

from brokers.core import clock
from brokers.jobs.periodic.task import LONGEST_BEAT_S, PeriodicTask
from dashboard.install.checks.monitor import record_loop
from dashboard.schedule import HEARTBEAT, TASKS

django.setup()

from django.db import DatabaseError, close_old_connections  # noqa: E402 - settings come first

from brokers.jobs.periodic.runner import is_task_due  # noqa: E402 - as above

logger = logging.getLogger(__name__)

_TASKS = {task.name: task for task in TASKS}
_CLEANUP_SPACING = dt.timedelta(seconds=7)
# Late enough for the first polls and the first tracking of problems.
_FIRST_HEARTBEAT_S = 20


class Scheduler(beat.Scheduler):
    """A Celery beat scheduler that keeps its schedule in memory only."""

    _last_tick: dt.datetime | None = None

    def adjust(self, n: float, drift: float = 0.0) -> float:
        """Wake up on time. By default, Celery wakes up 10 ms early and busy-waits until the task is due."""
        return n + drift

    def schedules_equal(self, *_schedules: object, **_named: object) -> bool:
        """The schedule never changes. By default, Celery compares all of its entries before and after each task."""
        return True

    def setup_schedule(self) -> None:
        super().setup_schedule()
        self._start_schedule(self.app.now())

    def _start_schedule(self, now: dt.datetime) -> None:
        """Spread out the cleanups. Together, each would need its own thread and database connection."""
        rare = [task.name for task in TASKS if (task.interval_s or 0) > LONGEST_BEAT_S]
        for name, entry in self.schedule.items():
            entry.last_run_at = now - _CLEANUP_SPACING * (rare.index(name) if name in rare else 0)
        # A restart has already delayed the heartbeat.
        if heartbeat := self.schedule.get(HEARTBEAT.name):
            heartbeat.last_run_at = now - dt.timedelta(seconds=HEARTBEAT.beat_interval_s - _FIRST_HEARTBEAT_S)

    def tick(self, *args: Any, **kwargs: Any) -> float:
        """Start the schedule over if the clock was set back. Celery would wait until the clock has caught up."""
        now = self.app.now()
        if self._last_tick and now < self._last_tick:
            self._start_schedule(now)
            self.populate_heap()
        self._last_tick = now
        return super().tick(*args, **kwargs)

    def apply_entry(self, entry: beat.ScheduleEntry, producer: Any = None) -> None:
        """Send the entry's task, unless it has no work to do."""
        record_loop("beat")
        task = _TASKS.get(entry.task or "")
        if task is None or _should_send_task(task):
            super().apply_entry(entry, producer=producer)


def _should_send_task(task: PeriodicTask) -> bool:
    """A due check only saves work. If the check fails, the task is sent anyway."""
    try:
        close_old_connections()
        return is_task_due(task, clock.now_ms())
    except DatabaseError as error:
        # The worker reports the database problem.
        logger.debug("Could not check for due work: %s", error)
    except Exception:
        logger.exception("The due check of “%s” failed.", task.label)
    return True
