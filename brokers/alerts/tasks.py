"""Celery tasks that evaluate alert rules for unresponsive brokers and delete old alerts."""

from __future__ import annotations

from celery import shared_task
from django.db.models import Q

from brokers import clock
from brokers.alerts.due_check import get_unresponsive_brokers
from brokers.alerts.evaluate import evaluate_rules
from brokers.alerts.models import OPEN, Alert, Notification, Recipient
from brokers.batch_delete import KEEPS_MS, delete_in_batches
from brokers.clock import DAY_MS

# Alerts that never fired are kept only briefly.
KEEPS_PENDING_MS = 2 * DAY_MS


@shared_task(name="brokers.alerts.tasks.look_at_silent", ignore_result=True)
def look_at_silent() -> int:
    """Evaluate the outage alert rules for the brokers that are not responding to polls."""
    return sum(
        evaluate_rules(broker_id, silent=True)
        for broker_id in get_unresponsive_brokers().values_list("broker_id", flat=True)
    )


@shared_task(name="brokers.alerts.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Delete old alerts and notifications."""
    now = clock.now_ms()
    old = Q(fired_ms=None, ended_ms__lt=now - KEEPS_PENDING_MS) | Q(ended_ms__lt=now - KEEPS_MS)
    return (
        delete_in_batches(Recipient.objects.filter(closed_ms__lt=now - KEEPS_MS))
        + delete_in_batches(Alert.objects.exclude(state__in=OPEN).filter(old))
        + delete_in_batches(
            Notification.objects.exclude(outcome=Notification.Outcome.DUE).filter(created_ms__lt=now - KEEPS_MS)
        )
    )
