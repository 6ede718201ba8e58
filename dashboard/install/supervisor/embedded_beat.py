"""Runs Celery beat in a thread of the worker process.

This saves the 65 MB that Celery's `--beat` option needs for a separate process. To use it, start the worker with
`--include dashboard.install.supervisor.embedded_beat`, as `warren up` does.
"""

import logging
import os
import signal
import threading

from celery.beat import Service
from celery.signals import worker_ready, worker_shutting_down

from dashboard.beat import Scheduler
from dashboard.celery import app
from dashboard.common.process_checks import liveness

logger = logging.getLogger(__name__)

_service = Service(app, scheduler_cls=Scheduler)


@worker_ready.connect
def _start_beat(**_: object) -> None:
    # Beat may hang before its first pass.
    liveness.record_loop("beat")
    threading.Thread(target=_run_beat, name="beat", daemon=True).start()


@worker_shutting_down.connect
def _stop_beat(**_: object) -> None:
    _service.stop()


def _run_beat() -> None:
    try:
        _service.start()
    except Exception:
        # Without beat, the worker would seem healthy and never poll. The supervisor restarts the worker.
        logger.exception("The scheduler failed. Stopping the worker.")
        os.kill(os.getpid(), signal.SIGTERM)
