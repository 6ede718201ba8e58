"""A Celery beat scheduler that skips tasks that have no work to do.

Celery's own scheduler would send 12 more tasks a second to an idle Warren. Sending and running them takes over 25 ms of
CPU a second, which would double its idle CPU, and the due checks take 0.4 ms. Celery's scheduler also uses the wall
clock, which can be set back.

The beat process never imports the task modules (see `dashboard.install.supervisor.beat_loader`).
"""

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

from brokers.jobs.periodic.runner import find_idle_tasks, is_task_due  # noqa: E402 - as above

logger = logging.getLogger(__name__)

_TASKS = {task.name: task for task in TASKS}
# All intervals are multiples of this.
_STEP_S = 0.5
_CLEANUP_SPACING_S = 7
# Late enough for the first polls and the first tracking of problems.
_FIRST_HEARTBEAT_S = 20


class Scheduler(beat.Scheduler):
    """Wakes up twice a second, and checks all tasks together. Its schedule is in memory, on the monotonic clock."""

    def setup_schedule(self) -> None:
        super().setup_schedule()
        self._started_at = clock.monotonic()
        self._due_steps = {name: round(delay_s / _STEP_S) for name, delay_s in list_first_delays().items()}

    def tick(self, *_args: Any, **_kwargs: Any) -> float:
        """Send the tasks that are due, and return the seconds until the next step."""
        record_loop("beat")
        step = int((clock.monotonic() - self._started_at) / _STEP_S)
        tasks = [_TASKS[name] for name, due in self._due_steps.items() if due <= step]
        for task in tasks:
            self._due_steps[task.name] = step + round(task.beat_interval_s / _STEP_S)
        for task in _select_tasks_to_send(tasks):
            self.apply_entry(self.schedule[task.name], producer=self.producer)
            record_loop("beat")
        return self._started_at + (step + 1) * _STEP_S - clock.monotonic()


def list_first_delays() -> dict[str, float]:
    """Spread out the tasks. If they started together, each would need its own thread and database connection."""
    delays = {task.name: task.beat_interval_s for task in TASKS if task.interval_s}
    regular = [task for task in TASKS if 10 <= (task.interval_s or 0) <= LONGEST_BEAT_S]
    for index, task in enumerate(regular):
        delays[task.name] += index * _STEP_S
    for index, task in enumerate(task for task in TASKS if (task.interval_s or 0) > LONGEST_BEAT_S):
        delays[task.name] -= index * _CLEANUP_SPACING_S
    # A restart has already delayed the heartbeat.
    return delays | {HEARTBEAT.name: _FIRST_HEARTBEAT_S}


def _select_tasks_to_send(tasks: list[PeriodicTask]) -> list[PeriodicTask]:
    """A due check only saves work. If the check fails, the task is sent anyway."""
    try:
        close_old_connections()
        idle = {task.name for task in find_idle_tasks(tasks, clock.now_ms())}
    except DatabaseError as error:
        # The worker reports the database problem.
        logger.debug("Could not check for due work: %s", error)
        return tasks
    except Exception:
        logger.exception("The due checks failed.")
        idle = set()
    return [task for task in tasks if _should_send_task(task, is_idle=task.name in idle)]


def _should_send_task(task: PeriodicTask, *, is_idle: bool) -> bool:
    try:
        return is_task_due(task, clock.now_ms(), is_idle=is_idle)
    except DatabaseError as error:
        logger.debug("Could not check for due work: %s", error)
    except Exception:
        logger.exception("The due check of “%s” failed.", task.label)
    return True
