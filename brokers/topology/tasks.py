"""Celery's side of topology."""

from __future__ import annotations

from celery import shared_task

from brokers import leases
from brokers.topology import definition_copies, definition_uploads
from brokers.topology.models import DismissedAdvice


@shared_task(name="brokers.topology.tasks.copy_definitions", ignore_result=True)
def copy_definitions() -> int:
    """Back up the definitions of each broker once a night, and delete expired dismissals and uploads."""
    definition_uploads.delete_expired()
    DismissedAdvice.objects.filter(until_ms__lte=leases.now_ms()).delete()
    return definition_copies.copy_due()
