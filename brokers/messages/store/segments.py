"""Writes, reads and erases the encrypted segments that hold message content.

A message keeps its slot for as long as its segment exists. Every change first locks the queue's keys, so that two jobs
can't overwrite each other's erasures. Readers need no lock.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final
from zlib import crc32

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.db import connection, transaction
from django.db.models import QuerySet

from brokers.messages.batching import split_into_batches
from brokers.messages.cipher import create_sealed_key, find_cipher, seal, unseal
from brokers.messages.errors import ArchiveUnreadableError, SegmentDamagedError
from brokers.messages.models import ArchiveKey, ArchiveSegment
from brokers.messages.store.durable_commits import require_postgresql_flush
from brokers.messages.store.signals import archive_changed
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage

# Reading or erasing one message decrypts its whole segment, so segments are small.
SEGMENT_MESSAGES: Final = 250
SEGMENT_BYTES: Final = 1 << 20
_DELETED_AT_ONCE: Final = 50
# An arbitrary first key for advisory locks.
_LOCK_CLASS: Final = 0x57415243

# The exchange, routing key, properties and body, or None after erasure.
_Slot = tuple[bytes, bytes, bytes, bytes] | None


def lock_keys(broker_id: int, vhost: str, queue: str) -> list[ArchiveKey]:
    """Lock a queue's segments until the transaction ends. Call this before changing rows, to avoid a deadlock."""
    if connection.vendor == "postgresql":
        # Row locks would miss a key that is created during the wait.
        number = crc32(repr((broker_id, vhost, queue)).encode()) >> 1
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_advisory_xact_lock(%s, %s)", [_LOCK_CLASS, number])
    keys = ArchiveKey.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue)
    return list(keys.select_for_update().order_by("pk"))


def can_decrypt(key: ArchiveKey) -> bool:
    return find_cipher(key.sealed_key) is not None


@transaction.atomic(savepoint=False)
def write_segments(
    broker_id: int,
    vhost: str,
    queue: str,
    messages: Sequence[Delivery | RawMessage],
    *,
    job_id: int | None = None,
    expires_ms: int | None = None,
    required_acks: int | None = None,
) -> list[ArchiveSegment]:
    """Store messages in order, regardless of any size limit. The keyword arguments are for undo copies."""
    if not messages:
        return []
    require_postgresql_flush()
    key = next((key for key in lock_keys(broker_id, vhost, queue) if not key.retired and can_decrypt(key)), None)
    if key is None:
        key = ArchiveKey.objects.create(broker_id=broker_id, vhost=vhost, queue=queue, sealed_key=create_sealed_key())
    shared = {"key": key, "job_id": job_id, "expires_ms": expires_ms, "required_acks": required_acks}
    return [
        ArchiveSegment.objects.create(**shared, **_seal_slots(key, slots)) for slots in _split_into_segments(messages)
    ]


def list_positions(written: Sequence[ArchiveSegment]) -> list[tuple[int, int]]:
    """Return the segment ID and slot of each message that `write_segments` has just stored."""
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
    segment = ArchiveSegment.objects.filter(pk=segment_id)
    for broker_id, vhost, queue in segment.values_list("key__broker_id", "key__vhost", "key__queue"):
        lock_keys(broker_id, vhost, queue)
        segment.update(is_damaged=is_damaged)
        archive_changed.send(ArchiveSegment, broker_id=broker_id, vhost=vhost, queue=queue)


@contextmanager
def record_damage_after_rollback() -> Iterator[None]:
    """Every read records the damage that it finds, but its error also rolls back a surrounding transaction."""
    try:
        yield
    except SegmentDamagedError as error:
        record_damage(error.segment_id)
        raise


@transaction.atomic
def erase_slots(segment_id: int, erased: Collection[int]) -> None:
    """Rewrite a segment without these messages, or delete it if none remain. Raises ArchiveUnreadableError."""
    current = ArchiveSegment.objects.filter(pk=segment_id)
    for place in current.values_list("key__broker_id", "key__vhost", "key__queue"):
        lock_keys(*place)
    erase_locked_slots({segment_id: erased})


def erase_locked_slots(erased: Mapping[int, Collection[int]]) -> None:
    """Like `erase_slots`, for several segments by ID. The caller has locked their keys."""
    for segment_id, positions in erased.items():
        current = ArchiveSegment.objects.filter(pk=segment_id)
        for segment in current.select_related("key"):
            slots = _unseal_slots(segment)
            for slot in positions:
                slots[slot] = None
            if any(slots):
                current.update(**_seal_slots(segment.key, slots))
            else:
                delete_locked_segments([segment_id], [segment.key])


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
                delete_locked_segments(counts, keys)
            count += sum(counts.values())
            is_finished = len(counts) < _DELETED_AT_ONCE
    return count


def _split_into_segments(messages: Sequence[Delivery | RawMessage]) -> Iterator[list[_Slot]]:
    for batch in split_into_batches(messages, _get_content_size, SEGMENT_MESSAGES, SEGMENT_BYTES):
        yield [(message.exchange, message.routing_key, message.properties, message.body) for message in batch]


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
