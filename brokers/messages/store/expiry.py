"""Finds the archived messages that are past the retention period or their queue's TTL. Safety copies never expire."""

from typing import Final

from django.db import transaction
from django.db.models import F, Q, QuerySet

from brokers.core import clock
from brokers.core.large_tables import match_ids, match_unindexed
from brokers.messages.models import ArchivedMessage, ArchiveKey, Place
from brokers.messages.store.segments import can_decrypt, lock_keys
from brokers.messages.store.space import load_settings

# Restored messages don't expire for this long. They may be what the restore was for.
RESTORE_GRACE_DAYS: Final = 7
_WAITING: Final = (Place.HERE, Place.LEAVING)
_BATCH: Final = 900


def get_messages_older_than(days: int) -> QuerySet[ArchivedMessage]:
    # With whole hours, a confirmed count doesn't grow while the user reads it.
    cutoff_ms = clock.now_ms() // clock.HOUR_MS * clock.HOUR_MS - days * clock.DAY_MS
    # A former safety copy's period starts when it left the safety copies.
    is_old = Q(archived_ms__lt=cutoff_ms) & (Q(left_ms=None) | Q(left_ms__lt=cutoff_ms))
    return ArchivedMessage.objects.filter(is_old, place=Place.HERE)


def get_messages_past_ttl() -> QuerySet[ArchivedMessage]:
    return ArchivedMessage.objects.filter(match_unindexed("place", Place.HERE), expires_ms__lte=clock.now_ms())


def get_waiting_messages(broker_id: int, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    return ArchivedMessage.objects.filter(broker=broker_id, vhost=vhost, queue=queue, place__in=_WAITING)


def extend_ttl(messages: QuerySet[ArchivedMessage], ttl_ms: int | None) -> None:
    is_shorter = Q(expires_ms__isnull=False) if ttl_ms is None else Q(expires_ms__lt=F("archived_ms") + ttl_ms)
    set_ttl(messages.filter(is_shorter), ttl_ms)


def set_ttl(messages: QuerySet[ArchivedMessage], ttl_ms: int | None) -> int:
    """Change the TTL of one queue's messages in small transactions, and return how many there were."""
    ids = list(messages.values_list("pk", flat=True))
    # Once a message has left, `expires_ms` means something else.
    is_waiting = match_unindexed("place", *_WAITING)
    for first in range(0, len(ids), _BATCH):
        rows = ArchivedMessage.objects.filter(match_ids(ids[first : first + _BATCH]), is_waiting)
        with transaction.atomic():
            for queue in rows.values_list("broker_id", "vhost", "queue")[:1]:
                lock_keys(*queue)
            rows.update(expires_ms=None if ttl_ms is None else F("archived_ms") + ttl_ms)
    return len(ids)


def count_overdue_messages() -> int:
    overdue = get_messages_past_ttl()
    if days := load_settings().retention_days:
        overdue |= get_messages_older_than(days)
    return overdue.count()


def list_unreadable_keys() -> list[int]:
    """Return the IDs of the keys that can't be decrypted. Their messages don't expire, because nobody can save them."""
    return [key.pk for key in ArchiveKey.objects.iterator() if not can_decrypt(key)]
