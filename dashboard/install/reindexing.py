"""Has the search indexes of archives built again."""

from __future__ import annotations

from collections.abc import Iterable

from django.db import transaction

from brokers.messages.archive.signals import archive_changed
from brokers.messages.archive_storage import get_stored_messages
from brokers.messages.models import ArchivedMessage, Scan


def reset_archive_indexes(queues: Iterable[tuple[int, str, str]]) -> None:
    """Replace the index of each (broker ID, vhost, queue) with an empty one that has a new key."""
    for broker_id, vhost, queue in sorted(set(queues)):
        place = {"broker_id": broker_id, "vhost": vhost, "queue": queue}
        with transaction.atomic():
            scans = Scan.objects.filter(is_archive=True, **place)
            # The lock waits for an update that is adding chunks.
            Scan.objects.filter(pk__in=list(scans.select_for_update().values_list("pk", flat=True))).delete()
            if get_stored_messages().filter(**place).exists():
                archive_changed.send(ArchivedMessage, **place)
