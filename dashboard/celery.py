"""Configures the Celery application.

Tasks are queued in Redis if WARREN_REDIS_URL is set. Otherwise, they are queued as files in the data folder.
"""

import os
import warnings
from typing import Any

from celery import Celery
from celery.concurrency import ALIASES as POOL_ALIASES  # type: ignore[attr-defined]
from celery.exceptions import SecurityWarning
from celery.signals import beat_init, celeryd_init, task_postrun, worker_ready, worker_shutdown
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from kombu.transport import TRANSPORT_ALIASES

from brokers.core.decoders import warm_up_msgspec_decoders
from brokers.jobs.periodic.task import DEFAULT_QUEUE, PeriodicTask
from dashboard.core.config.data_folder import describe_unusable_folder
from dashboard.core.config.heap import release_unused_memory
from dashboard.install.checks.monitor import MonitorStep, start_monitoring
from dashboard.schedule import TASKS

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")

# Celery warns about running as root because of pickled messages, which Warren doesn't accept.
warnings.filterwarnings("ignore", category=SecurityWarning)

TRANSPORT_ALIASES["filesystem"] = "dashboard.core.config.file_transport:Transport"
POOL_ALIASES["threads"] = "dashboard.core.config.task_pool:TaskPool"

app = Celery("warren")


def _build_transport_options() -> dict[str, Any]:
    if settings.WARREN_REDIS:
        return dict(settings.WARREN_REDIS.transport_options)
    folder = settings.CELERY_DIR
    try:
        # Create the data folder first, with a mode that keeps other users out.
        settings.WARREN_DATA_DIR.mkdir(parents=True, exist_ok=True, mode=0o700)
        for name in ("queue", "control"):
            (folder / name).mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ImproperlyConfigured(describe_unusable_folder(settings.WARREN_DATA_DIR, error)) from error
    return {
        "data_folder_in": str(folder / "queue"),
        "data_folder_out": str(folder / "queue"),
        "control_folder": str(folder / "control"),
        "polling_interval": 0.1,
    }


def _register_task(task: PeriodicTask) -> None:
    def run(*arguments: Any) -> None:
        from brokers.jobs.periodic.runner import run_task  # noqa: PLC0415 - models can be imported only now

        run_task(task, *arguments)

    app.task(name=task.name)(run)


app.conf.update(
    broker_url=settings.WARREN_REDIS.broker_url if settings.WARREN_REDIS else "filesystem://localhost",
    broker_use_ssl=settings.WARREN_REDIS.tls if settings.WARREN_REDIS else None,
    broker_connection_max_retries=None,
    # After a failover, the old master rejects writes. Kombu treats that as a channel error.
    broker_channel_error_retry=True,
    broker_transport_options=_build_transport_options(),
    broker_connection_retry_on_startup=True,
    task_ignore_result=True,
    task_store_errors_even_if_ignored=False,
    task_default_queue=DEFAULT_QUEUE,
    task_routes={task.name: {"queue": task.queue} for task in TASKS},
    # No task acknowledges late, so this only stops a deprecation warning at every reconnect.
    worker_cancel_long_running_tasks_on_connection_loss=True,
    worker_enable_remote_control=False,
    worker_send_task_events=False,
    worker_prefetch_multiplier=1,
    worker_hijack_root_logger=False,
    worker_redirect_stdouts=False,
    enable_utc=True,
    timezone="UTC",
    beat_schedule={
        task.name: {
            "task": task.name,
            "schedule": task.beat_interval_s,
            "options": {"expires": task.expires_s, "ignore_result": True},
        }
        for task in TASKS
        if task.interval_s
    },
    beat_max_loop_interval=0.5,
    imports=[
        # Closes a job's audit entry when the job ends.
        "dashboard.accounts.audit",
        "dashboard.install.checks.tasks",
        *(task.run.rpartition(".")[0] for task in TASKS),
    ],
)
for _task in TASKS:
    _register_task(_task)

task_postrun.connect(release_unused_memory)
app.steps["consumer"].add(MonitorStep)


@beat_init.connect
def _monitor_beat(**_: object) -> None:
    start_monitoring("beat")


@celeryd_init.connect
def _prepare_worker(**_: object) -> None:
    """Prepare the message decoders before the Celery worker starts its threads."""
    warm_up_msgspec_decoders()


@worker_ready.connect
def _report_keys(**_: object) -> None:
    from dashboard.core.config.keys.processes import KeyReporter  # noqa: PLC0415 - models can be imported only now

    reporter = KeyReporter()
    reporter.start()
    worker_shutdown.connect(reporter.stop, weak=False)
