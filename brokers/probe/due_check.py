"""Which brokers are to be probed now: beat asks that, so it imports little."""

from __future__ import annotations

from django.db.models import Q, QuerySet

from brokers.probe.models import ProbePlan

EVERY_MS = 60_000


def due(now_ms: int) -> QuerySet[ProbePlan]:
    """Return the plans whose minute has come. A time far ahead was written before a clock was set back."""
    return ProbePlan.objects.filter(Q(due_ms__lte=now_ms) | Q(due_ms__gt=now_ms + 2 * EVERY_MS), broker__paused=False)


def any_probe_due(now_ms: int) -> bool:
    """Tell whether a broker is to be probed."""
    return due(now_ms).exists()
