"""Notices that polling or delivery has stopped without an error, for example because a process is down."""

from __future__ import annotations

from collections.abc import Iterator

from brokers.alerts.delivery import get_due_notifications
from brokers.clock import MINUTE_MS
from brokers.collect.disk import get_disk_space
from brokers.collect.models import PollState
from dashboard import schedule
from dashboard.core.config.data_folder import COMMAND
from dashboard.problems.system.fault import Fault
from dashboard.problems.system.task_health import list_task_health

# The longest poll interval is five minutes.
POLL_LATE_MS = 10 * MINUTE_MS
DELIVERY_LATE_MS = 5 * MINUTE_MS
_CLOCKS_DIFFER_MS = MINUTE_MS
# Everything is late right after a start.
_CATCH_UP_MS = 2 * MINUTE_MS


def has_polled_recently(now_ms: int) -> bool:
    """Return whether Warren recently tried to poll a broker, or has no brokers to poll."""
    watched = PollState.objects.filter(broker__paused=False)
    # While polling waits for the clock to catch up, rules see no metrics. Allow for some clock skew.
    if watched.filter(last_ok_ms__gt=now_ms + _CLOCKS_DIFFER_MS).exists():
        return False
    return watched.filter(last_tick_ms__gte=now_ms - POLL_LATE_MS).exists() or not watched.exists()


def is_delivery_stalled(now_ms: int) -> bool:
    """Return whether a notification is overdue on a channel that hasn't attempted anything in the meantime."""
    cutoff_ms = now_ms - DELIVERY_LATE_MS
    return get_due_notifications().filter(next_try_ms__lt=cutoff_ms).exclude(channel__last_ms__gte=cutoff_ms).exists()


def iter_stall_faults(now_ms: int) -> Iterator[Fault]:
    """Yield the stalls that no other system problem explains."""
    if not has_polled_recently(now_ms) and not get_disk_space().is_low:
        polling = {schedule.DISPATCH.label, schedule.POLL.label}
        if not any(task.is_failing and task.name in polling for task in list_task_health(now_ms)):
            yield _build_fault("Polling", "No broker is being polled, so alerts can’t fire.")
    if is_delivery_stalled(now_ms) and not any(
        task.is_failing and task.is_delivery for task in list_task_health(now_ms)
    ):
        yield _build_fault("Delivery", "Notifications are due, but aren’t being sent.")


def _build_fault(name: str, detail: str) -> Fault:
    return Fault(
        subject=name,
        name=name,
        title=f"{name} has stopped",
        detail=detail,
        advice=f"Run `{COMMAND} doctor` to check Warren’s processes and clock.",
        severity="critical",
        delay_ms=_CATCH_UP_MS,
    )
