"""The Celery tasks that keep the list of problems up to date."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence

from celery import shared_task

from brokers import clock
from brokers.batch_delete import delete_in_batches
from brokers.clock import DAY_MS
from brokers.problems.models import ROUTINE_CHECKS, URGENT_CHECKS, CheckType, Occurrence
from dashboard.problems.detection.advice import collect_configuration_advice
from dashboard.problems.detection.checks import list_due_checks, run_check
from dashboard.problems.detection.clients.leaks import find_leaks
from dashboard.problems.detection.clients.timeouts import find_consumer_timeouts
from dashboard.problems.detection.clients.unroutable import find_unroutable_messages
from dashboard.problems.detection.failures.occurrences import sync_failure_problems
from dashboard.problems.detection.failures.stopped_scans import sync_stopped_scan_problems
from dashboard.problems.detection.narrowing import find_access_problems, has_new_refusal
from dashboard.problems.detection.permissions import find_permission_problems
from dashboard.problems.detection.tracking import record_new_and_resolved_problems
from dashboard.problems.notifications.tasks import create_and_deliver_notifications

KEEP_RESOLVED_MS = 30 * DAY_MS
# Tracking takes at most this share of a core, but pauses no longer than `_LONGEST_REST_S`.
TRACKING_SHARE, _LONGEST_REST_S = 0.01, 40
_READERS = {
    CheckType.ADVICE: collect_configuration_advice,
    CheckType.PERMISSIONS: find_permission_problems,
    CheckType.NARROWING: find_access_problems,
    CheckType.UNROUTABLE: find_unroutable_messages,
    CheckType.LEAKS: find_leaks,
    CheckType.TIMEOUTS: find_consumer_timeouts,
}
# Checks use only a few worker threads, to leave the others free for polling.
_routine_threads, _urgent_threads = threading.Semaphore(1), threading.Semaphore(4)
_tracking = threading.Lock()
_rests_until = 0.0


@shared_task(name="dashboard.problems.tasks.track", ignore_result=True)
def track() -> None:
    """Record the start and end of problems, and notify about them."""
    global _rests_until  # noqa: PLW0603 - each process keeps its own pace
    if clock.monotonic() < _rests_until or not _tracking.acquire(blocking=False):
        return
    try:
        began = time.thread_time()
        sync_failure_problems(clock.now_ms())
        sync_stopped_scan_problems(clock.now_ms())
        create_and_deliver_notifications(record_new_and_resolved_problems(clock.now_ms()))
        _rests_until = clock.monotonic() + min(_LONGEST_REST_S, (time.thread_time() - began) / TRACKING_SHARE)
    finally:
        _tracking.release()


@shared_task(name="dashboard.problems.tasks.check", ignore_result=True)
def check() -> None:
    """Run the routine checks that are due, one at a time."""
    _run_due_checks(ROUTINE_CHECKS, _routine_threads)


@shared_task(name="dashboard.problems.tasks.check_urgent", ignore_result=True)
def check_urgent() -> None:
    """Run the urgent checks that are due. If one is slow, the next call of this task runs the remaining ones."""
    _run_due_checks(URGENT_CHECKS, _urgent_threads)


def _run_due_checks(types: Sequence[CheckType], threads: threading.Semaphore) -> None:
    if not threads.acquire(blocking=False):
        return
    try:
        for due in list_due_checks(clock.now_ms(), types):
            run_check(due, _READERS[CheckType(due.source)], clock.now_ms())
            # Tracking may be resting, and a refusal must notify within a minute.
            if due.source == CheckType.NARROWING and has_new_refusal(due.broker, clock.now_ms()):
                create_and_deliver_notifications()
    finally:
        threads.release()


@shared_task(name="dashboard.problems.tasks.delete_resolved", ignore_result=True)
def delete_resolved() -> int:
    """Delete the records of problems that were resolved long ago."""
    return delete_in_batches(Occurrence.objects.filter(ended_ms__lt=clock.now_ms() - KEEP_RESOLVED_MS))
