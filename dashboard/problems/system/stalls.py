"""Notices that polling, delivery or a task has stopped without an error, for example because a process is down."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from brokers.alerts.models import Notification
from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.detection.analysis.failure_text import format_names
from brokers.findings.finding import Finding
from brokers.findings.system import SystemKind
from brokers.notifications.delivery import CHANNEL_PART, get_due_notifications
from brokers.notifications.schedule import DELIVER, TRACK
from brokers.polling.disk import get_disk_space
from brokers.polling.models import PollState
from dashboard import schedule
from dashboard.core.config.data_folder import COMMAND
from dashboard.problems.system.task_health import TaskHealth, list_task_health

# The longest poll interval is five minutes.
POLL_LATE_MS = 10 * MINUTE_MS
DELIVERY_LATE_MS = 5 * MINUTE_MS
_CLOCKS_DIFFER_MS = MINUTE_MS
# Everything is late right after a start.
_CATCH_UP_MS = 2 * MINUTE_MS
_SIDE_TASK_CATCH_UP_MS = 60 * MINUTE_MS


def has_polled_recently(now_ms: int) -> bool:
    """Return whether Warren recently tried to poll a broker, or has no brokers to poll."""
    watched = PollState.objects.filter(broker__paused=False)
    # While polling waits for the clock to catch up, rules see no metrics. Allow for some clock skew.
    if watched.filter(last_ok_ms__gt=now_ms + _CLOCKS_DIFFER_MS).exists():
        return False
    return watched.filter(last_tick_ms__gte=now_ms - POLL_LATE_MS).exists() or not watched.exists()


def is_delivery_stalled(tasks: Sequence[TaskHealth], now_ms: int) -> bool:
    """Return whether a channel has an overdue notification, no recent attempt, and no error that explains this."""
    cutoff_ms = now_ms - DELIVERY_LATE_MS
    overdue = get_due_notifications().filter(next_try_ms__lt=cutoff_ms).exclude(channel__last_ms__gte=cutoff_ms)
    # A slow mail server can keep a channel busy for longer than the cutoff.
    sending = Notification.objects.filter(next_try_ms__lte=now_ms, claimed_until_ms__gt=now_ms)
    overdue = overdue.exclude(channel__in=sending.values("channel"))
    parts = {CHANNEL_PART.format(pk) for pk in overdue.order_by().values_list("channel_id", flat=True).distinct()}
    failing = {task.name for task in tasks if task.is_failing}
    return bool(parts - failing) and DELIVER.label not in failing


def iter_stall_faults(now_ms: int) -> Iterator[Finding]:
    """Yield the stalls that no other system problem explains. A stopped worker is one fault."""
    tasks = list_task_health(now_ms)
    is_explained = any(
        task.is_failing and task.name in {schedule.DISPATCH.label, schedule.POLL.label} for task in tasks
    )
    # If either of these two stops, so does the heartbeat.
    exempt = {schedule.SELF_CHECK.label, schedule.HEARTBEAT.label}
    overdue = [task.name for task in tasks if task.is_overdue and task.name not in exempt]
    if not (has_polled_recently(now_ms) or is_explained or get_disk_space().is_low):
        yield _build_fault("worker", "Polling", "No broker is being polled, so Warren can’t detect problems.")
    elif TRACK.label in overdue:
        yield _build_fault("worker", TRACK.label, "Detected problems aren’t being recorded or sent.")
    elif overdue:
        fault = _build_fault("tasks", "Background work", f"Not run for hours: {format_names(overdue)}.")
        yield replace(fault, severity=Severity.WARNING, delay_ms=_SIDE_TASK_CATCH_UP_MS)
    if is_delivery_stalled(tasks, now_ms):
        yield _build_fault("delivery", "Delivery", "Notifications are due, but aren’t being sent.")


def _build_fault(subject: str, name: str, detail: str) -> Finding:
    return Finding(
        kind=SystemKind.STALL,
        code=subject,
        label=name,
        title=f"{name} has stopped",
        detail=detail,
        advice=f"Run “{COMMAND} doctor” to check Warren’s processes and clock.",
        severity=Severity.CRITICAL,
        delay_ms=_CATCH_UP_MS,
    )
