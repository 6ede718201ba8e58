"""Decides whether a periodic task is due, and runs it."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from django.utils.module_loading import import_string

from brokers.core import clock
from brokers.core.due_queries import find_queries_with_rows
from brokers.jobs.periodic import status
from brokers.jobs.periodic.parts import run_part, store_part_results
from brokers.jobs.periodic.task import LONGEST_BEAT_S, PeriodicTask

# A task with a CPU share never pauses longer than this.
_LONGEST_PAUSE_S = 30
_RETRY_S = 30
_paused_until: dict[str, float] = {}
_next_retry_at: dict[str, float] = {}


def find_idle_tasks(tasks: Sequence[PeriodicTask], now_ms: int) -> list[PeriodicTask]:
    """Return the tasks whose `needs_rows` finds nothing, with one query."""
    checked = [task for task in tasks if task.needs_rows]
    found = find_queries_with_rows([import_string(task.needs_rows) for task in checked], now_ms)
    return [task for task, has_rows in zip(checked, found, strict=True) if not has_rows]


def is_task_due(task: PeriodicTask, now_ms: int, *, is_idle: bool | None = None) -> bool:
    """Return whether a task may have work to do. This costs a tenth as much as sending the task to a worker.

    Pass `is_idle` if `find_idle_tasks` has already checked the task.
    """
    if task.interval_s and task.interval_s > LONGEST_BEAT_S:
        span_s = task.interval_s - LONGEST_BEAT_S / 2
        if status.has_succeeded_within(task.label, span_s * 1000, now_ms):
            return False
    if find_idle_tasks([task], now_ms) if is_idle is None else is_idle:
        return _needs_retry(task)
    check = task.is_due or task.brokers
    return not check or bool(import_string(check)(now_ms)) or _needs_retry(task)


def _needs_retry(task: PeriodicTask) -> bool:
    """A failed task runs again even without work, because only a success resolves its problem."""
    if clock.monotonic() < _next_retry_at.get(task.name, 0):
        return False
    _next_retry_at[task.name] = clock.monotonic() + _RETRY_S
    return status.has_failed(task.label)


def is_resting(task: PeriodicTask) -> bool:
    """Return whether a task has used up its share of this process's CPU time."""
    return clock.monotonic() < _paused_until.get(task.name, 0)


def run_task(task: PeriodicTask, *arguments: Any) -> None:
    """Run a task and store its result. If there are arguments, the first is a broker ID."""
    if is_resting(task):
        return
    with charge_cpu_time(task):
        if arguments or not task.brokers:
            _run_once(task, *arguments, threads=task.threads)
        else:
            with store_part_results(task.label):
                run = partial(_run_for_each_broker, task)
                run_part(task.label, 0, run, default=None, limit_s=task.limit_s, threads=task.threads)


@contextmanager
def charge_cpu_time(task: PeriodicTask) -> Iterator[None]:
    """Let a task rest after the block, for long enough to keep to its share."""
    began = time.thread_time()
    yield
    if task.cpu_share:
        pause_s = min(_LONGEST_PAUSE_S, (time.thread_time() - began) / task.cpu_share)
        _paused_until[task.name] = clock.monotonic() + pause_s


def _run_for_each_broker(task: PeriodicTask) -> None:
    """While one broker is slow, the task's next run skips that broker and continues with the others."""
    for broker_id in import_string(task.brokers)(clock.now_ms()):
        _run_once(task, broker_id, threads=1)


def _run_once(task: PeriodicTask, *arguments: Any, threads: int | None) -> None:
    with store_part_results(task.label):
        run_part(
            task.label,
            arguments[0] if arguments else 0,
            lambda: import_string(task.run)(*arguments),
            default=None,
            limit_s=task.limit_s,
            threads=threads,
            lease=task.lease,
        )
