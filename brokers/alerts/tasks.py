"""Celery tasks that evaluate alert rules for unresponsive brokers and delete old alerts."""

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import OPEN, Alert, AlertPhase, Notification, Recipient
from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.findings.silences.models import Silence, Until

# Alerts that never fired are kept only briefly.
KEEPS_PENDING_MS = 2 * DAY_MS


def evaluate_outage_rules(broker_id: int) -> int:
    return evaluate_rules(broker_id, silent=True)


def tidy() -> int:
    """Delete old alerts, notifications and ended silences."""
    now = clock.now_ms()
    ended = Alert.objects.filter(state=AlertPhase.ENDED, ended_ms__lt=now - KEEPS_MS)
    never_fired = Alert.objects.exclude(state__in=OPEN).filter(fired_ms=None, ended_ms__lt=now - KEEPS_PENDING_MS)
    silences = Silence.objects.filter(ends_ms__lt=now - KEEPS_MS)
    without_group = Silence.objects.filter(until=Until.UNDONE, groups=None, created_ms__lt=now - DAY_MS)
    recipients = Recipient.objects.filter(closed_ms__lt=now - KEEPS_MS)
    notifications = Notification.objects.exclude(outcome=Notification.Outcome.DUE).filter(created_ms__lt=now - KEEPS_MS)
    return sum(map(delete_in_batches, (recipients, ended, never_fired, silences, without_group, notifications)))
