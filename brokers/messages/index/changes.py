"""Records that a scan's messages have changed, in the transaction that changes them."""

from django.db.models import F, QuerySet

from brokers.messages.cipher import create_sealed_key
from brokers.messages.models import NEVER_MS, Reason, Scan, ScanKind
from brokers.topology.models import StoredTopology


def get_queue_scans(broker_id: int, vhost: str, queue: str) -> QuerySet[Scan]:
    """Return a queue's scans, including those that have no revision yet."""
    return Scan.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue, expires_ms__gt=0)


def request_update(scans: QuerySet[Scan], *, is_append: bool = False) -> int:
    """Return how many scans there were. Unless messages were only appended, the update compares all rows."""
    changes = dict.fromkeys(["changes"] if is_append else ["changes", "unverified_change"], F("changes") + 1)
    return scans.update(**changes)


def mark_changed(broker_id: int, vhost: str, queue: str, kind: ScanKind, *, is_append: bool = False) -> None:
    """Request an update of the scan of a queue's archive or copies, which is created if needed."""
    while not request_update(get_queue_scans(broker_id, vhost, queue).filter(kind=kind), is_append=is_append):
        scan = Scan(broker_id=broker_id, vhost=vhost, queue=queue, kind=kind, expires_ms=NEVER_MS)
        scan.sealed_key = create_sealed_key()
        Scan.objects.bulk_create([scan], ignore_conflicts=True)


def on_store_changed(
    broker_id: int, vhost: str, queue: str, reason: Reason, *, is_append: bool = False, **_: object
) -> None:
    scans = get_queue_scans(broker_id, vhost, queue)
    if reason in {Reason.UNDO, Reason.EDIT}:
        request_update(scans.filter(kind=ScanKind.COPIES))
    # Safety copies are in the archive's segments.
    elif reason == Reason.ARCHIVED and (is_append or not request_update(scans.exclude(kind=ScanKind.PEEK))):
        mark_changed(broker_id, vhost, queue, ScanKind.ARCHIVE, is_append=is_append)


def on_topology_saved(instance: StoredTopology, **_: object) -> None:
    """Archived messages may now have another source queue."""
    request_update(Scan.objects.filter(broker=instance.broker_id, vhost=instance.vhost, kind=ScanKind.ARCHIVE))
