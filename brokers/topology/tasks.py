"""Celery's side of topology."""

from __future__ import annotations

from celery import shared_task

from brokers import leases
from brokers.topology import definition_copies
from brokers.topology.models import DismissedAdvice


@shared_task(name="brokers.topology.tasks.copy_definitions", ignore_result=True)
def copy_definitions() -> int:
    """Copy the definitions of brokers once a night, and forget dismissals that have ended."""
    DismissedAdvice.objects.filter(until_ms__lte=leases.now_ms()).delete()
    return definition_copies.copy_due()
