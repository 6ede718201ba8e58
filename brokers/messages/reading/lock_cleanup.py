"""Releases the locks of crashed processes, and reports the temporary objects that are left on a broker."""

from dataclasses import dataclass
from functools import partial

from brokers.core import clock, leases
from brokers.jobs.periodic.parts import run_part
from brokers.messages.models import QueueHold
from brokers.messages.reading.delivery_limit import interrupted_reads
from brokers.messages.reading.queue_lock import LEASE_MS, QueueLock, load_queue_hold
from brokers.messages.store import storage
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class LeftoverGuard:
    """A temporary policy or queue that Warren could not delete from the broker.

    `reason` is the error message, which may reveal the broker's address.
    """

    detail: str
    reason: str


def find_leftover_temporary_policy(broker: Broker, vhost: str, queue: str) -> LeftoverGuard | None:
    """Return the temporary policy or queue that Warren failed to delete after reading a queue, if any."""
    row = load_queue_hold(broker, vhost, queue)
    if not row.guard_problem:
        return None
    if row.stranded:
        return LeftoverGuard(f"{interrupted_reads.describe_stranded_messages(row)} See Problems.", row.guard_problem)
    return LeftoverGuard(
        f"Warren could not remove {row.temporary_objects_description}, and retries every minute. "
        "To clean up manually, delete any "
        "policy first, and delete a queue only once it is empty.",
        row.guard_problem,
    )


def release_abandoned_locks() -> int:
    """Release the locks of crashed processes and delete their temporary policies and queues.

    Return the number of locks that could not be cleaned up. A Celery task calls this every minute.
    """
    rows = QueueHold.objects.filter(leases.build_available_lease_filter(clock.now_ms(), LEASE_MS)).exclude(
        claim="", policy="", safety_queue=""
    )
    return sum(
        run_part("Queue lock cleanup", row.broker_id, partial(_release_abandoned_lock, row), default=True, limit_s=300)
        for row in rows.select_related("broker")
    )


def _release_abandoned_lock(row: QueueHold) -> bool:
    """Return whether a temporary policy or queue is left."""
    lease = leases.acquire_lease(QueueHold.objects.filter(pk=row.pk), LEASE_MS)
    if lease is None:
        return False
    row.refresh_from_db()
    hold = QueueLock(row.broker, row, lease)
    hold.in_doubt = storage.load_possible_redeliveries(row.broker, row.vhost, row.queue)
    hold.release()
    return QueueHold.objects.filter(pk=row.pk).exclude(policy="", safety_queue="").exists()
