"""Finds the brokers that are due for a probe.

Celery beat loads this module, so it imports as little as possible.
"""

from django.db.models import Q, QuerySet

from brokers.cluster.probe.models import ProbePlan
from brokers.core.due_queries import build_due_query

EVERY_MS = 60_000
SCHEDULES = build_due_query(ProbePlan)


def find_due_probe_schedules(now_ms: int) -> QuerySet[ProbePlan]:
    """Return the schedules that are due, or so far in the future that the system clock must have been set back."""
    return ProbePlan.objects.filter(Q(due_ms__lte=now_ms) | Q(due_ms__gt=now_ms + 2 * EVERY_MS), broker__paused=False)


def list_due_broker_ids(now_ms: int) -> list[int]:
    """Return the brokers that are due, most overdue first."""
    return list(find_due_probe_schedules(now_ms).order_by("due_ms").values_list("broker_id", flat=True))
