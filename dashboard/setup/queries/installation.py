"""Whether Warren itself is monitored and backed up."""

import shlex
import sys

from django.conf import settings
from django.urls import reverse

from brokers.core import clock
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.core.text import formats
from brokers.jobs.periodic.backup_results import WARREN_DATA
from brokers.jobs.periodic.models import BackupResult, HeartbeatPing, TaskStatus
from dashboard import schedule
from dashboard.core.config.data_folder import BASE_DIR, COMMAND, INSTALLED
from dashboard.problems.system.backups import RECENT_DAYS
from dashboard.setup.queries.check import Button, Check

_RECENT_PING_MS = 5 * MINUTE_MS


def check_heartbeat() -> list[Check]:
    if not settings.WARREN_HEARTBEAT_URL:
        text = "Nobody is notified if Warren stops. Set the ping URL of a monitor such as Healthchecks, and restart."
        return [Check(text, code="WARREN_HEARTBEAT_URL=https://hc-ping.com/YOUR-CHECK")]
    task = TaskStatus.objects.filter(name=schedule.HEARTBEAT.label, broker_id=0).first() or TaskStatus()
    status = Button("Open Status", reverse("pages:brokers", fragment="status"))
    if task.failing_since_ms:
        return [Check(f"The last ping failed. {task.error}", buttons=(status,))]
    ping = HeartbeatPing.objects.first()
    if ping is None or clock.now_ms() - ping.sent_ms > _RECENT_PING_MS:
        return [Check("No recent ping. Warren sends one every minute while notifications work.", buttons=(status,))]
    return [Check(f"Last ping {formats.format_time_of_day(ping.sent_ms)}.", is_done=True)]


def check_backups() -> list[Check]:
    result = BackupResult.objects.filter(broker_id=WARREN_DATA).first() or BackupResult()
    if result.failing_since_ms:
        return [Check(f"The last backup failed. {result.error}", code=_build_backup_command())]
    keys = "Store the encryption keys separately: without them, archived messages are lost."
    if result.succeeded_ms and clock.now_ms() - result.succeeded_ms < RECENT_DAYS * DAY_MS:
        return [Check(f"Last backup {formats.format_time_of_day(result.succeeded_ms)}. {keys}", is_done=True)]
    state = f"No backup in {RECENT_DAYS} days." if result.succeeded_ms else "No backup recorded yet."
    return [Check(f"{state} Run this daily with Warren’s environment variables. {keys}", code=_build_backup_command())]


def _build_backup_command() -> str:
    program = [COMMAND] if INSTALLED else [sys.executable, str(BASE_DIR / COMMAND)]
    return shlex.join([*program, "backup", "/backups/warren.backup"])
