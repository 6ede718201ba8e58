"""Keeps automatic scans and collecting out of the way of users' actions.

Both sides update the queue's row. Either the scan sees the user's request and doesn't start, or the user's action sees
the scan's lease and waits for the messages to be requeued.
"""

from typing import Final

from django.db.models import Q

from brokers.core import clock, leases
from brokers.messages.followed.models import AutoScanQueue, CollectedQueue

# A scan that was killed delays a user's action for at most this long.
LEASE_MS: Final = 10_000
# This covers the time between an action's count and its change, which includes two statistics intervals.
QUIET_MS: Final = 15_000
_STATISTICS_LAG_MS: Final = 12_000


def suspend_auto_scans(broker_id: int, vhost: str, queue: str) -> bool:
    """Wait until no automatic scan holds the queue's messages, and let none start for `QUIET_MS`.

    Call this outside a transaction, before counting, reading or removing messages. Return whether RabbitMQ's statistics
    may still show a scan's consumer and unacked messages.
    """
    row = AutoScanQueue.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue)
    if not row.exists():
        return False
    row.update(needed_ms=clock.now_ms())
    while row.exclude(leases.build_available_lease_filter(clock.now_ms(), LEASE_MS)).exists():
        clock.sleep(0.1)
        row.update(needed_ms=clock.now_ms())
    now_ms = clock.now_ms()
    return row.filter(held_ms__range=(now_ms - _STATISTICS_LAG_MS, now_ms + _STATISTICS_LAG_MS)).exists()


def build_needed_filter() -> Q:
    """Return a filter for the queues that a user's action needs now."""
    now_ms = clock.now_ms()
    return Q(needed_ms__range=(now_ms - QUIET_MS, now_ms + QUIET_MS))


def suspend_collecting(broker_id: int, vhost: str, queue: str, quiet_ms: int = QUIET_MS) -> None:
    """Wait until collecting holds none of the queue's messages, and let it take none for `quiet_ms`.

    Call this outside a transaction, and only to read or remove messages. Viewing a page must not delay collecting.
    """
    row = CollectedQueue.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue)
    while row.exists():
        until_ms = clock.now_ms() + quiet_ms
        row.exclude(needed_until_ms__range=(until_ms, until_ms + QUIET_MS)).update(needed_until_ms=until_ms)
        if row.filter(leases.build_available_lease_filter(clock.now_ms(), LEASE_MS)).exists():
            return
        clock.sleep(0.05)


def build_suspended_filter() -> Q:
    """Return a filter for the collected queues that a user's action needs now."""
    now_ms = clock.now_ms()
    return Q(needed_until_ms__range=(now_ms, now_ms + 2 * QUIET_MS))
