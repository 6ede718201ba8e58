"""Watches this process's running tasks. A thread that runs no tasks calls these functions every few seconds."""

import logging
import sys
import traceback

from django.db import Error

from brokers.jobs.periodic import calls, status
from brokers.jobs.periodic.calls import Call

logger = logging.getLogger(__name__)

# Only a restart ends a hung call. It interrupts all other work, so a slow call gets this long to finish.
RESTART_AFTER_S = 600
# With this many hung threads, which is half of a worker's, the wait is shorter.
_MANY_THREADS = 8
_RESTART_MANY_AFTER_S = 120
_logged: set[Call] = set()


def check_running_tasks() -> None:
    """Record the calls that have exceeded their time limits, and renew the leases of the others."""
    hung = _list_hung_calls()
    for thread_id, call in hung.items():
        if call not in _logged:
            _log_hung_call(thread_id, call)
    _logged.clear()
    _logged.update(hung.values())
    status.store_results({call.key: call.timeout_error for call in hung.values()})
    running = [call for thread_id, stack in calls.list_stacks().items() if thread_id not in hung for call in stack]
    try:
        for call in running:
            if call.lease:
                call.lease.renew()
    except Error as error:
        logger.warning("Could not renew the leases of background tasks: %s", error)


def find_reason_to_restart() -> str:
    """Return why this process needs a restart, or ""."""
    hung = [call for call in _list_hung_calls().values() if call.overdue_s > _RESTART_MANY_AFTER_S]
    if len(hung) < _MANY_THREADS and not any(call.overdue_s > RESTART_AFTER_S for call in hung):
        return ""
    return f"Background tasks are hung: {', '.join(sorted({call.key.name for call in hung}))}."


def _list_hung_calls() -> dict[int, Call]:
    return {thread_id: stack[-1] for thread_id, stack in calls.list_stacks().items() if calls.is_hung(stack)}


def _log_hung_call(thread_id: int, call: Call) -> None:
    if frame := sys._current_frames().get(thread_id):  # noqa: SLF001 - documented, despite its name
        stack = "".join(traceback.format_stack(frame, limit=15))
        logger.warning("%s has not finished within %g s. It is at:\n%s", call.key.name, call.limit_s, stack)
