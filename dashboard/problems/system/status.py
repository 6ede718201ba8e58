"""The facts about Warren's own health that Settings › Brokers, /metrics, `doctor` and the heartbeat share."""

from collections.abc import Iterator
from functools import cached_property

from brokers.alerts.models import Channel, Notification
from brokers.core.clock import MINUTE_MS
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, list_system_problems
from brokers.notifications.delivery import CHANNEL_PART
from dashboard import schedule
from dashboard.accounts.models import ApiToken
from dashboard.problems.system.backups import BackupHealth, list_backup_health
from dashboard.problems.system.channels import FAILS_MS, is_channel_failing, list_enabled_channels
from dashboard.problems.system.disk import DiskHealth, read_disk_health
from dashboard.problems.system.notifications import get_notifications
from dashboard.problems.system.self_check import select_active_problems
from dashboard.problems.system.stalls import has_polled_recently, is_delivery_stalled
from dashboard.problems.system.task_health import TaskHealth, list_task_health
from dashboard.problems.system.tokens import list_expiring_tokens

# The self-check and the heartbeat run at least once a minute.
_LATE_MS = 90_000
# The time that the self-check gets to open a problem, and that a channel then gets to deliver it.
_REPORT_MS = 2 * MINUTE_MS


class SystemStatus:
    """Each fact is read on first use, so the heartbeat depends only on the facts that it needs."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    @cached_property
    def problems(self) -> list[Occurrence]:
        return list_system_problems()

    @cached_property
    def active_problems(self) -> list[Occurrence]:
        """The open problems that aren't resolving. This doesn't wait for the next self-check."""
        return select_active_problems(self.problems, self.now_ms)

    @cached_property
    def tasks(self) -> list[TaskHealth]:
        return list_task_health(self.now_ms)

    @cached_property
    def channels(self) -> list[Channel]:
        return list_enabled_channels()

    @cached_property
    def failing_channels(self) -> list[Channel]:
        return [channel for channel in self.channels if is_channel_failing(channel, self.now_ms)]

    @cached_property
    def backups(self) -> list[BackupHealth]:
        return list_backup_health(self.now_ms)

    @cached_property
    def disk(self) -> DiskHealth:
        return read_disk_health(self.now_ms)

    @cached_property
    def expiring_tokens(self) -> list[ApiToken]:
        return list_expiring_tokens(self.now_ms)

    @cached_property
    def heartbeat_blockers(self) -> list[str]:
        """Why an alert might reach nobody. Empty if polling, evaluating and delivering all work."""
        return list(self._iter_blockers())

    @property
    def is_self_check_running(self) -> bool:
        return self._is_running(schedule.SELF_CHECK.label)

    @property
    def is_heartbeat_running(self) -> bool:
        return self._is_running(schedule.HEARTBEAT.label)

    def get_task(self, name: str) -> TaskHealth:
        return next(task for task in self.tasks if task.name == name)

    def _is_running(self, name: str) -> bool:
        task = self.get_task(name)
        return not task.is_failing and abs(self.now_ms - (task.succeeded_ms or 0)) < _LATE_MS

    def _iter_blockers(self) -> Iterator[str]:
        is_disk_full = any(
            one.kind == SystemKind.DISK and one.severity == "critical" and one.missing_ms is None
            for one in self.problems
        )
        if is_disk_full or not has_polled_recently(self.now_ms):
            yield "No broker is being polled."
        if is_delivery_stalled(self.tasks, self.now_ms):
            yield "Notifications are overdue."
        for task in self.tasks:
            if task.is_overdue and (task.is_essential or task.name == schedule.SELF_CHECK.label):
                yield f"{task.name} has stopped."
            if not (task.is_failing and task.is_essential):
                continue
            if task.fails_everywhere or self._is_report_overdue(SystemKind.TASK, task.name, task.failing_since_ms):
                yield f"{task.name} is failing."
        yield from self._iter_channel_blockers()

    def _iter_channel_blockers(self) -> Iterator[str]:
        working = {CHANNEL_PART.format(one.pk) for one in self.channels if one not in self.failing_channels}
        working -= {task.name for task in self.tasks if task.is_failing}
        if self.channels and not working:
            yield "Every notification channel is failing."
            return
        for channel in self.failing_channels:
            if self._is_report_overdue(SystemKind.CHANNEL, str(channel.pk), channel.failing_since_ms):
                yield f"Channel {channel.name} is failing, and nobody has been notified."

    def _is_report_overdue(self, kind: str, code: str, since_ms: int | None) -> bool:
        """Return whether a fault's problem is neither acknowledged, nor delivered, nor about to be delivered."""
        problem = next((one for one in self.problems if (one.kind, one.code) == (kind, code)), None)
        reports = list(get_notifications(problem, self.now_ms).defer("message")) if problem else []
        if (problem and problem.is_acknowledged) or any(one.outcome == Notification.Outcome.SENT for one in reports):
            return False
        # A task can take as long as a channel to count as failing, because polls can be five minutes apart.
        found_ms = problem.detected_ms if problem else (since_ms or 0) + FAILS_MS
        return not self.channels or self.now_ms - (found_ms or 0) >= _REPORT_MS
