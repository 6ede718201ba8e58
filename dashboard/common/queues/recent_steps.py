"""Finds queues that Warren purged or deleted so recently that the last poll may not show it yet."""

import datetime as dt

from brokers.core.large_tables import Unindexed, match_unindexed
from dashboard.accounts.models import AuditStep

# The stored definitions reflect a change within this time.
CATCH_UP_MS = 120_000


def find_recent_actions(
    broker_id: int, action: str, now_ms: int, name: str | None = None
) -> dict[tuple[str, str], int]:
    """Find the queues on which `action`, such as a purge, was recently performed.

    The result maps (vhost, name) to the time of the action in Unix milliseconds. A queue is left out if another action,
    such as an undo, was performed on it afterward.
    """
    since = dt.datetime.fromtimestamp((now_ms - CATCH_UP_MS) / 1000, dt.UTC)
    steps = AuditStep.objects.filter(
        match_unindexed("entry__broker", broker_id), created_at__gte=since, state=AuditStep.State.DONE
    )
    if name is not None:
        steps = steps.filter(subject=name)
    rows = steps.order_by(Unindexed("pk")).values_list("entry__vhost", "subject", "entry__action", "created_at")
    last = {(vhost, subject): (done, at) for vhost, subject, done, at in rows}
    return {queue: round(at.timestamp() * 1000) for queue, (done, at) in last.items() if done == action}
