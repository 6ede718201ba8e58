"""The Celery application: Redis where WARREN_REDIS_URL is set, else files under the data folder."""

from __future__ import annotations

import os
import warnings
from typing import Any

from celery import Celery
from celery.exceptions import SecurityWarning
from celery.signals import celeryd_init
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from kombu.transport import TRANSPORT_ALIASES

from brokers.decoders import prepare_decoders
from brokers.jobs import QUEUE
from dashboard.data_folder import unusable

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")

# Celery warns of root because of pickled messages, which are not accepted here: seven lines at every start.
warnings.filterwarnings("ignore", category=SecurityWarning)

TRANSPORT_ALIASES["filesystem"] = "dashboard.file_transport:Transport"

app = Celery("warren")


def _transport() -> dict[str, Any]:
    if settings.WARREN_REDIS_URL:
        return {"visibility_timeout": 3600}
    folder = settings.CELERY_DIR
    try:
        # First by itself: other users of the machine may not look into it.
        settings.WARREN_DATA_DIR.mkdir(parents=True, exist_ok=True, mode=0o700)
        for name in ("queue", "control"):
            (folder / name).mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ImproperlyConfigured(unusable(settings.WARREN_DATA_DIR, error)) from error
    return {
        "data_folder_in": str(folder / "queue"),
        "data_folder_out": str(folder / "queue"),
        "control_folder": str(folder / "control"),
        "polling_interval": 0.1,
    }


# Name → task, seconds between two runs, and seconds after which a run that has not begun is dropped.
_SCHEDULE = {
    "dispatch": ("brokers.collect.tasks.dispatch", 0.5, 2),
    "take up jobs": ("brokers.jobs.tasks.look", 0.5, 2),
    "notify": ("dashboard.notifying.tasks.notify", 1.0, 4),
    "deliver notifications": ("brokers.alerts.delivery.deliver", 1.0, 4),
    "look at silent brokers": ("brokers.alerts.tasks.look_at_silent", 10.0, 9),
    "heartbeat": ("dashboard.notifying.heartbeat.beat", 60.0, 50),
    "tidy up jobs": ("brokers.jobs.tasks.tidy", 3600.0, 600),
    "delete expired undo steps": ("dashboard.accounts.undo_log.delete_expired", 3600.0, 600),
    "tidy up alerts": ("brokers.alerts.tasks.tidy", 3600.0, 600),
    "tidy up access": ("brokers.access.tasks.tidy", 3600.0, 600),
    "tidy up after looks": ("brokers.messages.tasks.tidy", 60.0, 50),
    "probe": ("brokers.probe.tasks.probe_due", 5.0, 30),
    "tidy up probes": ("brokers.probe.tasks.tidy", 3600.0, 600),
    "copy definitions": ("brokers.topology.tasks.copy_definitions", 1800.0, 600),
    "keep history": ("brokers.series.tasks.keep_all", 60.0, 50),
}

app.conf.update(
    broker_url=settings.CELERY_BROKER_URL,
    broker_transport_options=_transport(),
    broker_connection_retry_on_startup=True,
    task_ignore_result=True,
    task_store_errors_even_if_ignored=False,
    task_default_queue="warren",
    # What may wait for others, so that it never delays a poll.
    task_routes={
        name: {"queue": QUEUE}
        for name in (
            *("brokers.jobs.tasks.*", "brokers.alerts.delivery.*", "brokers.probe.*", "brokers.topology.*"),
            "dashboard.notifying.*",
        )
    },
    worker_enable_remote_control=False,
    worker_send_task_events=False,
    worker_prefetch_multiplier=1,
    worker_hijack_root_logger=False,
    worker_redirect_stdouts=False,
    enable_utc=True,
    timezone="UTC",
    # Beat only says that a moment has come; what is due is decided from our tables.
    beat_schedule={
        name: {"task": task, "schedule": every_s, "options": {"expires": expires_s, "ignore_result": True}}
        for name, (task, every_s, expires_s) in _SCHEDULE.items()
    },
    beat_max_loop_interval=0.5,
)
# What a worker needs beside its tasks: the audit trail hears there of jobs that end.
app.conf.imports = [
    "dashboard.accounts.audit",
    "dashboard.accounts.undo_log",
    "dashboard.install.tasks",
    "dashboard.notifying.tasks",
    "dashboard.notifying.heartbeat",
]
app.autodiscover_tasks(
    [
        *("brokers.access", "brokers.alerts", "brokers.collect", "brokers.jobs", "brokers.messages", "brokers.probe"),
        *("brokers.series", "brokers.topology"),
    ]
)


@celeryd_init.connect
def _before_threads(**_: object) -> None:
    """A worker has imported its tasks, and runs none yet."""
    prepare_decoders()
