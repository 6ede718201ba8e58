"""Lets time pass for notification channels."""

from brokers.alerts.models import Channel
from brokers.findings.system import SystemKind
from brokers.notifications.delivery import send_due_notifications
from dashboard.problems.system.self_check import check_faults
from tests.support.clock import Clock
from tests.support.warren.notifying import queue_notifications

MINUTE = 60_000


def run_minutes(clock: Clock, minutes: int) -> None:
    """Compose, check the channels and deliver, once a minute."""
    for _ in range(minutes):
        clock.now_ms += MINUTE
        queue_notifications(clock.now_ms)
        check_faults(SystemKind.CHANNEL, clock.now_ms)
        for channel in Channel.objects.all():
            send_due_notifications(channel.pk)
