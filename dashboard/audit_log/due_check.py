"""Finds the audit entries that still have to be forwarded.

Celery beat imports this module, so avoid heavy imports.
"""

from datetime import timedelta

from django.conf import settings
from django.db.models import Q, QuerySet

from brokers.core import clock
from dashboard.accounts.models import NOT_FORWARDED, AuditEntry
from dashboard.audit_log.models import ForwardingState

# Most actions finish within this time, and are then forwarded only once.
WAIT_FOR_OUTCOME = timedelta(seconds=5)
MAX_RETRY_MS = 60_000


def get_unforwarded_entries() -> QuerySet[AuditEntry]:
    """Return the audit entries that have not been forwarded yet, or that changed after being forwarded."""
    return AuditEntry.objects.filter(NOT_FORWARDED)


def get_entries_ready_to_forward() -> QuerySet[AuditEntry]:
    """Return the entries to forward now. A running action's entry waits briefly, to be sent with its outcome."""
    now = clock.now()
    return get_unforwarded_entries().filter(~Q(outcome="") | ~Q(at__range=(now - WAIT_FOR_OUTCOME, now)))


def build_waiting_to_retry_filter(now_ms: int) -> Q:
    """Return a filter that matches the `ForwardingState` row while it is waiting to retry a failure.

    The filter doesn't match if the retry time is further away than the longest retry delay, which happens only if the
    system clock was set back.
    """
    return Q(retry_at_ms__gt=now_ms, retry_at_ms__lte=now_ms + MAX_RETRY_MS)


def has_entries_ready_to_forward(now_ms: int) -> bool:
    if settings.WARREN_AUDIT_FORWARD is None:
        return False
    return (
        get_entries_ready_to_forward().exists()
        and not ForwardingState.objects.filter(build_waiting_to_retry_filter(now_ms)).exists()
    )
