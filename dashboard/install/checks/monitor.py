"""Runs the checks in a thread of each Celery process, and stores the results for `probe`.

- Ready: the checks pass, and the main loop is running.
- Live: the main loop is running, or is waiting for the database or Redis, which a restart wouldn't fix.

Tasks and jobs have their own threads. A long task affects neither result, but a task that stays hung fails `live`.
"""

import logging
import math
import os
import signal
import threading
from importlib import import_module
from typing import Any

from celery import bootsteps
from django.conf import settings
from django.db import close_old_connections

from brokers.core import clock
from brokers.jobs import QUEUE
from dashboard.common.process_checks import liveness, probe_results

logger = logging.getLogger(__name__)

_INTERVAL_S = 5.0
_STALLED_S = 30.0
# The checks can be slow in a busy process. If they hang, nothing updates the probes.
_CHECKS_LIMIT_S = 600.0
# When each main loop last ran, by process name. With `warren up`, the worker's process also runs beat.
_last_loop: dict[str, float] = {}


def start_monitoring(process: str) -> None:
    _last_loop[process] = -math.inf
    if len(_last_loop) == 1:
        threading.Thread(target=_monitor_forever, name="monitor", daemon=True).start()


def record_loop(process: str) -> None:
    if process in _last_loop:
        _last_loop[process] = clock.monotonic()
        liveness.record_loop(process)


class MonitorStep(bootsteps.StartStopStep):
    """Monitors a Celery worker. Celery starts this step after each connect, and stops it after each disconnect."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, parent: Any, **options: Any) -> None:
        super().__init__(parent, **options)
        self._process = "jobs" if {*parent.app.amqp.queues.consume_from} == {QUEUE} else "worker"
        self._timer: Any = None
        start_monitoring(self._process)
        threading.Thread(target=_watch_tasks_forever, name="watchdog", daemon=True).start()

    def start(self, parent: Any) -> None:
        record_loop(self._process)
        # Without Redis, the timer has its own thread. `call_soon` leaves the call to the main loop.
        self._timer = parent.timer.call_repeatedly(_INTERVAL_S, parent.call_soon, (record_loop, self._process))

    def stop(self, parent: Any) -> None:  # noqa: ARG002 - Celery's signature
        if self._timer:
            self._timer.cancel()


def _watch_tasks_forever() -> None:
    """This has its own thread, because the leases of running tasks would expire during slow checks."""
    while True:
        clock.sleep(_INTERVAL_S)
        try:
            close_old_connections()
            import_module("brokers.jobs.periodic.watchdog").check_running_tasks()
        except Exception:
            logger.exception("Can't check the running tasks.")


def _monitor_forever() -> None:
    previous = ""
    while True:
        clock.sleep(_INTERVAL_S)
        try:
            close_old_connections()
            problem = update_probes()
        except Exception:
            # The stored results expire, so the probes fail if this continues.
            logger.exception("Can't update the probes.")
            continue
        if problem and problem != previous:
            logger.warning("Not ready: %s", problem)
        elif previous and not problem:
            logger.info("Ready.")
        previous = problem


def update_probes() -> str:
    """Run the checks and store the results. Return the message of the failed checks, or ""."""
    # The Celery application imports this module before Django has loaded the models.
    from brokers.jobs.periodic import watchdog  # noqa: PLC0415 - as above
    from dashboard.common.process_checks.presence import announce_processes  # noqa: PLC0415 - as above
    from dashboard.install.checks.registry import Stage, run_checks  # noqa: PLC0415 - as above

    running = [process for process, at in _last_loop.copy().items() if clock.monotonic() - at < _STALLED_S]
    # Before the checks, which can block on a frozen server.
    for process in running:
        probe_results.write_result(settings.WARREN_DATA_DIR, process, "live", watchdog.find_reason_to_restart())
    # The first record ends the supervisor's wait for the start, so it requires that a main loop has run.
    if any(map(math.isfinite, _last_loop.copy().values())):
        liveness.record_loop("monitor", extra_s=_CHECKS_LIMIT_S)
    announce_processes(running)
    failures = {check: finding for check, finding in run_checks(Stage.WORKER_PROBE) if finding.remedy}
    problem = " ".join(map(str, failures.values()))
    if not all(check.is_transient for check in failures):
        logger.critical("Stopping: %s", problem)
        os.kill(os.getpid(), signal.SIGTERM)
    for process in _last_loop.copy():
        stalled = "" if process in running else f"The {process} process is connecting or is stuck. Check its log."
        probe_results.write_result(settings.WARREN_DATA_DIR, process, "ready", problem or stalled)
        if any(check.name in {"database", "redis"} for check in failures):
            probe_results.write_result(settings.WARREN_DATA_DIR, process, "live")
    return problem
