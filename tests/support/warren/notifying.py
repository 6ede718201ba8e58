"""Tracks problems and queues notifications, as the last steps of a poll do."""

from brokers.core import clock
from brokers.findings.models import Occurrence
from brokers.notifications.compose import create_due_notifications
from brokers.problems.tracking import track_problems
from dashboard.accounts.audit import get_command_line_actor
from dashboard.alerts.actions.alerts import acknowledge_alert


def queue_notifications(now_ms=None) -> int:
    now_ms = now_ms or clock.now_ms()
    return create_due_notifications(track_problems(now_ms), now_ms)


def acknowledge(*alerts) -> None:
    for alert in alerts:
        assert acknowledge_alert(get_command_line_actor(), alert)


def store_occurrence(fault, **fields) -> Occurrence:
    identity = fault._asdict() | {"broker_id": fault.broker_id or None}
    return Occurrence.objects.create(key=fault.key, **identity, **{"since_ms": fields["started_ms"]} | fields)
