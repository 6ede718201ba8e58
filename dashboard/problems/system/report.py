"""Describes Warren's own health in words, for Settings › Brokers and `doctor`."""

from dataclasses import dataclass

from django.conf import settings

from brokers.alerts.models import Channel
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.jobs.periodic.models import FAILURE_EXPIRES_MS
from dashboard import schedule
from dashboard.core.config.data_folder import COMMAND
from dashboard.problems.system.backups import RECENT_DAYS, BackupHealth
from dashboard.problems.system.status import SystemStatus
from dashboard.problems.system.task_health import TaskHealth

_ON_DEMAND = frozenset(task.label for task in schedule.TASKS if task.has_due_check or not task.interval_s)


@dataclass(frozen=True, slots=True)
class StatusLine:
    """`state` is the name of a state icon. Only administrators may see `error`."""

    name: str
    state: str
    text: str
    error: str = ""
    succeeded_ms: int | None = None

    @property
    def is_failing(self) -> bool:
        return self.state in {"warning", "critical"}


def summarize_status(status: SystemStatus) -> list[StatusLine]:
    """Return one line for each area."""
    return [
        _summarize_tasks(status),
        _summarize_channels(status),
        _summarize_backups(status),
        _summarize_disk(status),
        _summarize_tokens(status),
        _summarize_heartbeat(status),
    ]


def describe_task(task: TaskHealth) -> StatusLine:
    if task.is_failing:
        state = "critical" if task.is_essential else "warning"
        return StatusLine(task.name, state, "Failing", task.error, task.succeeded_ms)
    error = f"Last error, {formats.format_time_of_day(task.failed_ms)}: {task.error}" if task.error else ""
    if task.is_overdue:
        return StatusLine(task.name, "stale", "Overdue", error, task.succeeded_ms)
    if task.has_last_run_failed:
        return StatusLine(task.name, "notice", "Last run failed", error, task.succeeded_ms)
    if task.succeeded_ms:
        return StatusLine(task.name, "ok", "OK", error, task.succeeded_ms)
    return StatusLine(task.name, "idle", "Runs when needed" if task.name in _ON_DEMAND else "Scheduled")


def describe_channel(status: SystemStatus, channel: Channel) -> StatusLine:
    if channel in status.failing_channels:
        state = "critical" if status.failing_channels == status.channels else "warning"
        return StatusLine(channel.name, state, "Failing", channel.last_error)
    if channel.last_error:
        return StatusLine(channel.name, "warning", "Last attempt failed", channel.last_error)
    if channel.last_ms:
        return StatusLine(channel.name, "ok", "OK", succeeded_ms=channel.last_ms)
    return StatusLine(channel.name, "idle", "Nothing sent yet")


def describe_backup(backup: BackupHealth) -> StatusLine:
    if backup.is_failing:
        return StatusLine(backup.name, "warning", "Failing", backup.error, backup.succeeded_ms)
    if backup.result.failing_since_ms:
        return StatusLine(backup.name, "warning", "Last attempt failed", backup.error, backup.succeeded_ms)
    if backup.error:
        return StatusLine(backup.name, "notice", "Skipped", backup.error, backup.succeeded_ms)
    if backup.messages_at_risk:
        advice = (
            f"Warren holds the only copy of {format_quantity(backup.messages_at_risk, 'archived message')}. Schedule "
            f"“{COMMAND} backup”, unless another tool backs up the database. Keep a copy of the encryption keys too."
        )
        if not backup.succeeded_ms:
            return StatusLine(backup.name, "notice", "None recorded", advice)
        return StatusLine(backup.name, "notice", f"No backup in {RECENT_DAYS} days", advice, backup.succeeded_ms)
    if backup.succeeded_ms:
        return StatusLine(backup.name, "ok", "OK", succeeded_ms=backup.succeeded_ms)
    return StatusLine(backup.name, "idle", "None recorded")


def _summarize_tasks(status: SystemStatus) -> StatusLine:
    if failing := [task for task in status.tasks if task.is_failing]:
        names = ", ".join(task.name for task in failing)
        return StatusLine("Tasks", describe_task(failing[0]).state, f"Failing: {names}.")
    if not status.is_self_check_running:
        if status.get_task(schedule.SELF_CHECK.label).succeeded_ms is None:
            return StatusLine("Tasks", "unknown", "The self-check hasn’t run yet.")
        return StatusLine("Tasks", "warning", "The self-check is overdue.")
    if overdue := [task.name for task in status.tasks if task.is_overdue]:
        return StatusLine("Tasks", "stale", f"Overdue: {format_names(overdue)}.")
    recent = [task for task in status.tasks if status.now_ms - (task.failed_ms or 0) < FAILURE_EXPIRES_MS]
    if failed := [task.name for task in recent if task.has_last_run_failed]:
        return StatusLine("Tasks", "notice", f"Last run failed: {format_names(failed)}.")
    return StatusLine("Tasks", "ok", "No task is failing.")


def _summarize_channels(status: SystemStatus) -> StatusLine:
    if not status.channels:
        return StatusLine("Channels", "notice", "No channel is enabled, so nobody is notified.")
    lines = [describe_channel(status, channel) for channel in status.channels]
    return _summarize_lines("Channels", lines, "No channel is failing.")


def _summarize_backups(status: SystemStatus) -> StatusLine:
    return _summarize_lines("Backups", [describe_backup(one) for one in status.backups], "No backup is failing.")


def _summarize_lines(area: str, lines: list[StatusLine], healthy_text: str) -> StatusLine:
    """Name the lines in the worst state, grouped by their text."""
    for state in ("critical", "warning", "notice"):
        if worst := [line for line in lines if line.state == state]:
            names = {line.text: [one.name for one in worst if one.text == line.text] for line in worst}
            summary = " ".join(f"{text}: {format_names(names[text])}." for text in sorted(names))
            return StatusLine(area, state, summary, worst[0].error if len(worst) == 1 else "")
    return StatusLine(area, "ok", healthy_text)


def _summarize_disk(status: SystemStatus) -> StatusLine:
    disk = status.disk
    if disk.is_full or disk.is_filling:
        return StatusLine("Data disk", "critical" if disk.is_full else "warning", disk.summary)
    return StatusLine("Data disk", "unknown" if disk.free_bytes is None else "ok", disk.summary)


def _summarize_tokens(status: SystemStatus) -> StatusLine:
    if count := len(status.expiring_tokens):
        return StatusLine("API tokens", "warning", f"Expiring or expired: {format_quantity(count, 'token')} in use.")
    return StatusLine("API tokens", "ok", "No token in use is about to expire.")


def _summarize_heartbeat(status: SystemStatus) -> StatusLine:
    if not settings.WARREN_HEARTBEAT_URL:
        text = "Nobody is notified if Warren stops. Set WARREN_HEARTBEAT_URL to a monitor such as Healthchecks."
        return StatusLine("Heartbeat", "notice", text)
    if status.heartbeat_blockers:
        return StatusLine("Heartbeat", "critical", " ".join(["Withheld.", *status.heartbeat_blockers]))
    task = status.get_task(schedule.HEARTBEAT.label)
    if task.has_last_run_failed:
        return StatusLine("Heartbeat", "warning", "Last attempt failed.", task.error)
    if task.succeeded_ms is None:
        return StatusLine("Heartbeat", "unknown", "Not sent yet.")
    age = formats.format_duration(max(0, status.now_ms - task.succeeded_ms) // 1000)
    if status.is_heartbeat_running:
        return StatusLine("Heartbeat", "ok", f"Last sent {age} ago.")
    return StatusLine("Heartbeat", "warning", f"Overdue. Last sent {age} ago.")
