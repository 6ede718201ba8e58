"""Configures the Celery application.

Tasks are queued in Redis if WARREN_REDIS_URL is set. Otherwise, they are queued as files in the data folder.
"""

from __future__ import annotations

import os
import warnings
from typing import Any

from celery import Celery
from celery.exceptions import SecurityWarning
from celery.signals import beat_init, celeryd_init, task_postrun, worker_ready, worker_shutdown
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from kombu.transport import TRANSPORT_ALIASES

from brokers.decoders import warm_up_msgspec_decoders
from brokers.jobs import QUEUE
from dashboard.core.config.data_folder import describe_unusable_folder
from dashboard.core.config.heap import release_unused_memory
from dashboard.install.checks.monitor import MonitorStep, start_monitoring

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "dashboard.settings")

# Celery warns about running as root because of pickled messages, which Warren doesn't accept.
warnings.filterwarnings("ignore", category=SecurityWarning)

TRANSPORT_ALIASES["filesystem"] = "dashboard.core.config.file_transport:Transport"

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


# Name → (task, interval in seconds, seconds after which a task that hasn't started expires).
# A task's name is not always its module path: queued tasks and older processes use it, so it never changes.
_SCHEDULE = {
    "dispatch": ("brokers.collect.tasks.dispatch", 0.5, 2),
    "take up jobs": ("brokers.jobs.tasks.look", 0.5, 2),
    "watch replays": ("brokers.messages.tasks.watch_replays", 0.5, 2),
    "notify": ("dashboard.notifying.tasks.notify", 1.0, 4),
    "deliver notifications": ("brokers.alerts.delivery.deliver", 1.0, 4),
    "look at silent brokers": ("brokers.alerts.tasks.look_at_silent", 10.0, 9),
    "forward the audit log": ("dashboard.audit_log.forwarding.forward_entries", 1.0, 4),
    "track problems": ("dashboard.problems.tasks.track", 15.0, 14),
    "check advice and permissions": ("dashboard.problems.tasks.check", 15.0, 14),
    "check clients": ("dashboard.problems.tasks.check_urgent", 15.0, 14),
    "delete resolved problems": ("dashboard.problems.tasks.delete_resolved", 3600.0, 600),
    "heartbeat": ("dashboard.notifying.heartbeat.beat", 60.0, 50),
    "recheck single sign-on members": ("dashboard.sso.tasks.recheck_members", 60.0, 50),
    "tidy up jobs": ("brokers.jobs.tasks.tidy", 3600.0, 600),
    "delete expired undo steps": ("dashboard.accounts.undo_log.delete_expired", 3600.0, 600),
    "delete old timeline changes": ("dashboard.timeline.tasks.delete_old_changes", 3600.0, 600),
    "delete expired sessions": ("dashboard.accounts.sessions.delete_expired", 3600.0, 600),
    "tidy up alerts": ("brokers.alerts.tasks.tidy", 3600.0, 600),
    "tidy up access": ("brokers.access.tasks.tidy", 3600.0, 600),
    "start automatic scans": ("brokers.auto_scans.tasks.start_due_scans", 1.0, 4),
    "delete expired scans": ("brokers.messages.tasks.tidy_scans", 600.0, 300),
    "tidy up after peeks": ("brokers.messages.tasks.tidy", 60.0, 50),
    "probe": ("brokers.probe.tasks.probe_due", 5.0, 30),
    "start usage listeners": ("brokers.usage.tasks.start_listeners", 2.0, 10),
    "delete old usage": ("brokers.usage.tasks.delete_old_usage", 3600.0, 600),
    "tidy up probes": ("brokers.probe.tasks.tidy", 3600.0, 600),
    "copy definitions": ("brokers.topology.tasks.copy_definitions", 1800.0, 600),
    "keep history": ("brokers.series.tasks.keep_all", 60.0, 50),
}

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
    task_default_queue="warren",
    # These tasks can block on other systems, so they use a separate queue and never delay a poll.
    task_routes={
        name: {"queue": QUEUE}
        for name in (
            *("brokers.jobs.tasks.*", "brokers.alerts.delivery.*", "brokers.probe.*", "brokers.topology.*"),
            *("brokers.usage.*", "dashboard.notifying.*", "brokers.messages.tasks.watch_replays"),
        )
    },
    # No task acknowledges late, so this only stops a deprecation warning at every reconnect.
    worker_cancel_long_running_tasks_on_connection_loss=True,
    worker_enable_remote_control=False,
    worker_send_task_events=False,
    worker_prefetch_multiplier=1,
    worker_hijack_root_logger=False,
    worker_redirect_stdouts=False,
    enable_utc=True,
    timezone="UTC",
    # Beat only triggers the tasks. Each task checks the database for work that is due.
    beat_schedule={
        name: {"task": task, "schedule": every_s, "options": {"expires": expires_s, "ignore_result": True}}
        for name, (task, every_s, expires_s) in _SCHEDULE.items()
    },
    beat_max_loop_interval=0.5,
)
# Additional modules for workers. The audit module closes a job's audit entry when the job ends.
app.conf.imports = [
    "dashboard.accounts.audit",
    "dashboard.accounts.sessions",
    "dashboard.accounts.undo_log",
    "dashboard.audit_log.forwarding",
    "dashboard.install.checks.tasks",
    "dashboard.problems.notifications.tasks",
    "dashboard.problems.detection.tasks",
    "dashboard.problems.notifications.heartbeat",
    "dashboard.timeline.tasks",
    "dashboard.accounts.sso.tasks",
]
app.autodiscover_tasks(
    [
        *("brokers.access", "brokers.alerts", "brokers.collect", "brokers.jobs", "brokers.messages", "brokers.probe"),
        *("brokers.series", "brokers.topology", "brokers.usage", "brokers.auto_scans"),
    ]
)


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
