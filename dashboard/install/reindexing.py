"""Resets the search indexes of archives. A background task then builds them again."""

from collections.abc import Iterable

from brokers.messages.index.store import delete_scans
from brokers.messages.models import ArchivedMessage, Reason, Scan, ScanKind
from brokers.messages.signals import store_changed
from brokers.messages.store.storage import get_stored_messages


def reset_archive_indexes(queues: Iterable[tuple[int, str, str]]) -> None:
    """Replace the index of each (broker ID, vhost, queue) with an empty one that has a new key."""
    for broker_id, vhost, queue in sorted(set(queues)):
        place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
        delete_scans(Scan.objects.filter(**place).exclude(kind=ScanKind.PEEK))
        if get_stored_messages().filter(**place).exists():
            store_changed.send(ArchivedMessage, reason=Reason.ARCHIVED, **place)
