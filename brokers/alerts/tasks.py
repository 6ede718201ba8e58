"""Celery's side of alerts: brokers that don't answer, and old alerts."""

from __future__ import annotations

from celery import shared_task
from django.db.models import Q

from brokers.alerts.due_check import silent
from brokers.alerts.evaluate import evaluate
from brokers.alerts.models import OPEN, Alert, Notification
from brokers.batch_delete import DAY_MS, KEEPS_MS, delete
from brokers.leases import now_ms

# What never fired is of no interest for long.
KEEPS_PENDING_MS = 2 * DAY_MS


@shared_task(name="brokers.alerts.tasks.look_at_silent", ignore_result=True)
def look_at_silent() -> int:
    """Evaluate the rules on staleness of brokers that don't answer."""
    return sum(evaluate(broker_id, silent=True) for broker_id in silent().values_list("broker_id", flat=True))


@shared_task(name="brokers.alerts.tasks.tidy", ignore_result=True)
def tidy() -> int:
    """Delete old alerts and notifications."""
    now = now_ms()
    old = Q(fired_ms=None, ended_ms__lt=now - KEEPS_PENDING_MS) | Q(ended_ms__lt=now - KEEPS_MS)
    return delete(Alert.objects.exclude(state__in=OPEN).filter(old)) + delete(
        Notification.objects.exclude(outcome=Notification.Outcome.DUE).filter(created_ms__lt=now - KEEPS_MS)
    )
