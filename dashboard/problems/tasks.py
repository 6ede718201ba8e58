"""The Celery tasks that keep the list of problems up to date."""

from __future__ import annotations

import threading
import time

from celery import shared_task

from brokers import clock
from brokers.batch_delete import delete_in_batches
from brokers.clock import DAY_MS
from brokers.problems.models import Occurrence, Source
from dashboard.notifying.tasks import create_and_deliver_notifications
from dashboard.problems.advice import collect_configuration_advice
from dashboard.problems.checks import list_due_checks, run_check
from dashboard.problems.narrowing import find_access_problems
from dashboard.problems.tracking import record_new_and_resolved_problems

KEEP_RESOLVED_MS = 30 * DAY_MS
# Tracking takes at most this share of a core, but pauses no longer than `_LONGEST_REST_S`.
TRACKING_SHARE, _LONGEST_REST_S = 0.01, 40
_READERS = {Source.ADVICE.value: collect_configuration_advice, Source.PERMISSIONS.value: find_access_problems}
_tracking, _checking = threading.Lock(), threading.Lock()
_rests_until = 0.0


@shared_task(name="dashboard.problems.tasks.track", ignore_result=True)
def track() -> None:
    """Record the start and end of problems, and notify about them."""
    global _rests_until  # noqa: PLW0603 - each process keeps its own pace
    if clock.monotonic() < _rests_until or not _tracking.acquire(blocking=False):
        return
    try:
        began = time.thread_time()
        create_and_deliver_notifications(record_new_and_resolved_problems(clock.now_ms()))
        _rests_until = clock.monotonic() + min(_LONGEST_REST_S, (time.thread_time() - began) / TRACKING_SHARE)
    finally:
        _tracking.release()


@shared_task(name="dashboard.problems.tasks.check", ignore_result=True)
def check() -> None:
    """Run the broker checks that are due.

    They run one at a time, to leave the other worker threads free for polling.
    """
    if not _checking.acquire(blocking=False):
        return
    try:
        for due in list_due_checks(clock.now_ms()):
            run_check(due, _READERS[due.source], clock.now_ms())
    finally:
        _checking.release()


@shared_task(name="dashboard.problems.tasks.delete_resolved", ignore_result=True)
def delete_resolved() -> int:
    """Delete the records of problems that were resolved long ago."""
    return delete_in_batches(Occurrence.objects.filter(ended_ms__lt=clock.now_ms() - KEEP_RESOLVED_MS))
