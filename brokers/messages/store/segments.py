"""Writes, reads and erases the encrypted segments that hold message content.

A message keeps its slot for as long as its segment exists. Every change first locks the queue's keys, so that two jobs
can't overwrite each other's erasures. Readers need no lock.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final
from zlib import crc32

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.db import connection, transaction
from django.db.models import QuerySet

from brokers.core import clock
from brokers.messages.batching import split_into_batches
from brokers.messages.cipher import create_sealed_key, find_cipher, seal, unseal
from brokers.messages.errors import ArchiveUnreadableError, SegmentDamagedError
from brokers.messages.models import ArchiveKey, ArchiveSegment, Reason
from brokers.messages.signals import store_changed
from brokers.messages.store.durable_commits import require_postgresql_flush
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage

# Reading or erasing one message decrypts its whole segment, so segments are small.
SEGMENT_MESSAGES: Final = 250
SEGMENT_BYTES: Final = 1 << 20
_DELETED_AT_ONCE: Final = 50
# An arbitrary first key for advisory locks.
_LOCK_CLASS: Final = 0x57415243

# A segment's ID and a slot.
type Position = tuple[int, int]
# The exchange, routing key, properties and body, or None after erasure.
_Slot = tuple[bytes, bytes, bytes, bytes] | None


def lock_keys(broker_id: int, vhost: str, queue: str) -> list[ArchiveKey]:
    """Lock a queue's segments until the transaction ends. Call this before changing rows, to avoid a deadlock."""
    if connection.vendor == "postgresql":
        # Row locks would miss a key that is created during the wait.
        number = crc32(repr((broker_id, vhost, queue)).encode()) >> 1
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_advisory_xact_lock(%s, %s)", [_LOCK_CLASS, number])
    return list(get_queue_keys(broker_id, vhost, queue).select_for_update().order_by("pk"))


def get_queue_keys(broker_id: int, vhost: str, queue: str) -> QuerySet[ArchiveKey]:
    return ArchiveKey.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue)


def get_segments(*reasons: Reason) -> QuerySet[ArchiveSegment]:
    return ArchiveSegment.objects.filter(key__reason__in=reasons)


def can_decrypt(key: ArchiveKey) -> bool:
    return find_cipher(key.sealed_key) is not None


@transaction.atomic(savepoint=False)
def write_segments(
    broker_id: int,
    vhost: str,
    queue: str,
    reason: Reason,
    messages: Sequence[Delivery | RawMessage],
    *,
    scan_id: int | None = None,
    job_id: int | None = None,
    expires_ms: int | None = None,
    required_acks: int | None = None,
) -> list[ArchiveSegment]:
    """Store messages in order, regardless of any size limit."""
    if not messages:
        return []
    require_postgresql_flush()
    keys = (key for key in lock_keys(broker_id, vhost, queue) if (key.reason, key.scan_id) == (reason, scan_id))
    key = next((key for key in keys if not key.retired and can_decrypt(key)), None) or ArchiveKey.objects.create(
        broker_id=broker_id, vhost=vhost, queue=queue, reason=reason, scan_id=scan_id, sealed_key=create_sealed_key()
    )
    shared = {"key": key, "job_id": job_id, "expires_ms": expires_ms, "required_acks": required_acks}
    return [
        ArchiveSegment.objects.create(**shared, stored_ms=clock.now_ms(), **_seal_slots(key, slots))
        for slots in _split_into_segments(messages)
    ]


@transaction.atomic
def extend_segment(segment_id: int, messages: Sequence[RawMessage]) -> list[Position]:
    """Add messages to a segment, and return their positions. There are none unless all of them fit."""
    current = _lock_segments([segment_id])
    for segment in current.select_related("key").exclude(key__retired=True):
        slots = _unseal_slots(segment)
        first = len(slots)
        size = segment.content_bytes + sum(map(_get_content_size, messages))
        if first + len(messages) <= SEGMENT_MESSAGES and size <= SEGMENT_BYTES:
            current.update(**_seal_slots(segment.key, [*slots, *map(_build_slot, messages)]))
            return [(segment_id, first + offset) for offset in range(len(messages))]
    return []


def list_positions(written: Sequence[ArchiveSegment]) -> list[Position]:
    """Return the position of each message that `write_segments` has just stored."""
    return [(segment.pk, slot) for segment in written for slot in range(segment.count)]


def read_segment(segment_id: int) -> dict[int, RawMessage]:
    """Return the remaining messages by slot. A deleted segment has none. Raises ArchiveUnreadableError."""
    segment = ArchiveSegment.objects.select_related("key").filter(pk=segment_id).first()
    slots = [] if segment is None else _unseal_slots(segment)
    return {slot: RawMessage(*parts) for slot, parts in enumerate(slots) if parts}


def read_intact_segment(segment_id: int) -> dict[int, RawMessage] | None:
    """Like `read_segment`, but return None if the segment is damaged. A missing key still raises."""
    try:
        return read_segment(segment_id)
    except SegmentDamagedError:
        return None


@transaction.atomic
def record_damage(segment_id: int, *, is_damaged: bool = True) -> None:
    segment = _lock_segments([segment_id])
    segment.update(is_damaged=is_damaged)
    _report_change(segment)


@contextmanager
def record_damage_after_rollback() -> Iterator[None]:
    """Every read records the damage that it finds, but its error also rolls back a surrounding transaction."""
    try:
        yield
    except SegmentDamagedError as error:
        record_damage(error.segment_id)
        raise


@transaction.atomic(savepoint=False)
def erase_positions(positions: Iterable[Position]) -> None:
    """Rewrite segments without these messages, or delete them if none remain. Raises ArchiveUnreadableError."""
    listed = list(positions)
    _report_change(_lock_segments({segment_id for segment_id, _ in listed}))
    erase_locked_positions(listed)


def erase_locked_positions(positions: Iterable[Position]) -> None:
    """Like `erase_positions`, for a caller that has locked the keys and reports the change."""
    erased: defaultdict[int, list[int]] = defaultdict(list)
    for segment_id, slot in positions:
        erased[segment_id].append(slot)
    for segment in ArchiveSegment.objects.filter(pk__in=erased).select_related("key").iterator(chunk_size=4):
        slots = _unseal_slots(segment)
        for slot in erased[segment.pk]:
            slots[slot] = None
        if any(slots):
            ArchiveSegment.objects.filter(pk=segment.pk).update(**_seal_slots(segment.key, slots))
        else:
            delete_locked_segments([segment.pk], [segment.key])


def delete_locked_segments(ids: Collection[int], keys: Sequence[ArchiveKey]) -> None:
    """Delete segments, and those of the locked keys that become unused."""
    ArchiveSegment.objects.filter(pk__in=ids).delete()
    for key in keys:
        if not ArchiveSegment.objects.filter(key=key.pk).exists():
            ArchiveKey.objects.filter(pk=key.pk).delete()


def delete_segments(segments: QuerySet[ArchiveSegment]) -> int:
    """Delete segments that no row points to, and the keys that become unused. Return the number of messages."""
    count = 0
    for place in list(segments.order_by().values_list("key__broker_id", "key__vhost", "key__queue").distinct()):
        is_finished = False
        while not is_finished:
            with transaction.atomic():
                keys = lock_keys(*place)
                counts = dict(segments.filter(key__in=keys).values_list("pk", "count")[:_DELETED_AT_ONCE])
                _report_change(ArchiveSegment.objects.filter(pk__in=counts))
                delete_locked_segments(counts, keys)
            count += sum(counts.values())
            is_finished = len(counts) < _DELETED_AT_ONCE
    return count


def _lock_segments(ids: Collection[int]) -> QuerySet[ArchiveSegment]:
    segments = ArchiveSegment.objects.filter(pk__in=ids)
    for place in sorted(set(segments.values_list("key__broker_id", "key__vhost", "key__queue"))):
        lock_keys(*place)
    return segments


def _report_change(segments: QuerySet[ArchiveSegment]) -> None:
    keys = segments.values_list("key__broker_id", "key__vhost", "key__queue", "key__reason")
    for broker_id, vhost, queue, reason in set(keys):
        store_changed.send(ArchiveSegment, broker_id=broker_id, vhost=vhost, queue=queue, reason=reason)


def _split_into_segments(messages: Sequence[Delivery | RawMessage]) -> Iterator[list[_Slot]]:
    for batch in split_into_batches(messages, _get_content_size, SEGMENT_MESSAGES, SEGMENT_BYTES):
        yield list(map(_build_slot, batch))


def _build_slot(message: Delivery | RawMessage) -> _Slot:
    return message.exchange, message.routing_key, message.properties, message.body


def _get_content_size(message: Delivery | RawMessage) -> int:
    return len(message.properties) + len(message.body)


def _seal_slots(key: ArchiveKey, slots: list[_Slot]) -> dict[str, object]:
    sealed = seal(_get_cipher(key), slots)
    sizes = [len(parts[2]) + len(parts[3]) for parts in slots if parts]
    return {"sealed": sealed, "stored_bytes": len(sealed), "count": len(sizes), "content_bytes": sum(sizes)}


def _unseal_slots(segment: ArchiveSegment) -> list[_Slot]:
    try:
        return unseal(_get_cipher(segment.key), segment.sealed, list[_Slot])
    except InvalidTag as error:
        if not segment.is_damaged:
            record_damage(segment.pk)
        raise SegmentDamagedError(
            f"Some stored messages from {segment.key.queue} are damaged and can't be decrypted. "
            "Restore a backup that contains them.",
            segment.pk,
        ) from error


def _get_cipher(key: ArchiveKey) -> AESGCM:
    cipher = find_cipher(key.sealed_key)
    if cipher is None:
        raise ArchiveUnreadableError(
            f"The stored messages from {key.queue} were encrypted with a key that is no longer in the key list. "
            "Add the old key after the new one, and restart Warren. The messages are kept.",
        )
    return cipher
