"""Records that an archive has changed, in the transaction that changes it."""

from django.db.models import F, QuerySet

from brokers.messages.cipher import create_sealed_key
from brokers.messages.models import NEVER_MS, Scan


def get_archive_scans() -> QuerySet[Scan]:
    """Return the archives' scans, including those that have no revision yet."""
    return Scan.objects.filter(expires_ms=NEVER_MS)


def mark_archive_changed(broker_id: int, vhost: str, queue: str, *, is_append: bool = False, **_: object) -> None:
    """Schedule an update. Unless messages were only appended, the update compares the whole scan with the archive."""
    place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
    changes = dict.fromkeys(["changes"] if is_append else ["changes", "unverified_change"], F("changes") + 1)
    while not get_archive_scans().filter(**place).update(**changes):
        scan = Scan(**place, is_archive=True, sealed_key=create_sealed_key(), expires_ms=NEVER_MS)
        Scan.objects.bulk_create([scan], ignore_conflicts=True)
