"""Stores scans in encrypted form, and defines their size limits and expiry time."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import wraps
from typing import Final

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.db.models import QuerySet, Sum

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.jobs.models import Job, JobState
from brokers.messages.cipher import create_sealed_key, find_cipher, seal, unseal
from brokers.messages.errors import MessagesError
from brokers.messages.models import ArchiveSegment, Reason, Scan, ScanChunk, ScanKind
from brokers.messages.store.segments import delete_segments, get_segments
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker

# The job kind of a peek.
SCAN: Final = "scan"
KEPT_MS: Final = DAY_MS
MAX_MESSAGES: Final = 1_000_000
# Limits in bytes: one queue scan's messages after compression, and all queue scans together.
MAX_SCAN_BYTES: Final = 1 << 30
MAX_TOTAL_BYTES: Final = 4 << 30
_CHUNKS_PER_QUERY: Final = 20


class ScanUnavailableError(MessagesError):
    """The scan has expired, was replaced, or can't be used yet."""

    def __init__(self, detail: str = "These copies have expired, or a newer peek has replaced them.") -> None:
        super().__init__(detail)


class StoredMessage(msgspec.Struct, frozen=True):
    """An indexed message, unmasked. A very large body is truncated, but `size` is its full size in bytes."""

    position: int
    digest: str
    raw: RawMessage
    size: int
    delivery_count: int | None = None
    archive_id: int | None = None
    # False if the message was erased or has left the archive. `raw` is then empty.
    has_content: bool = True

    @property
    def is_body_truncated(self) -> bool:
        return self.size > len(self.raw.body)


def retry_if_rescanned[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Decorate a function that loads scans and reads them, to call it again if one is updated in between."""

    @wraps(function)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> T:
        for _ in range(2):
            with suppress(ScanUnavailableError):
                return function(*args, **kwargs)
        return function(*args, **kwargs)

    return wrapper


def create_scan(broker: Broker, vhost: str, queue: str, by_whom: str) -> Scan:
    sealed_key = create_sealed_key()
    return Scan.objects.create(
        broker=broker,
        vhost=vhost,
        queue=queue,
        by_whom=by_whom,
        sealed_key=sealed_key,
        expires_ms=clock.now_ms() + KEPT_MS,
    )


def get_indexed_scans() -> QuerySet[Scan]:
    """Return the scans that have content and have not expired. A queue has at most one of each kind."""
    return Scan.objects.filter(revision__gt=0, expires_ms__gt=clock.now_ms())


def get_usable_scans() -> QuerySet[Scan]:
    """Return the indexed scans that have failure groups: those of peeks and of archives."""
    return get_indexed_scans().exclude(kind=ScanKind.COPIES)


def find_latest_scan(broker_id: int, vhost: str, queue: str, *, is_archive: bool = False) -> Scan | None:
    """Return the current scan of a queue or of its archive."""
    scans = get_indexed_scans().filter(broker_id=broker_id, vhost=vhost, queue=queue)
    return scans.filter(kind=ScanKind.choose(is_archive=is_archive)).order_by("-pk").first()


def reload_scan(scan: Scan) -> None:
    """Load the latest revision into `scan`. Raises ScanUnavailableError."""
    try:
        scan.refresh_from_db(from_queryset=Scan.objects.filter(expires_ms__gt=0))
    except Scan.DoesNotExist as error:
        raise ScanUnavailableError from error


def get_peeked_segments(*scan_ids: int) -> QuerySet[ArchiveSegment]:
    return get_segments(Reason.PEEKED).filter(key__scan_id__in=scan_ids)


def count_remaining_messages(scan: Scan) -> int:
    """Count the scanned messages that Warren has not removed."""
    count: int = scan.groups.aggregate(total=Sum("count", default=0))["total"]
    return count


def encrypt_value(scan: Scan, value: object) -> bytes:
    return seal(_get_cipher(scan), value)


def decrypt_value[T](scan: Scan, sealed: bytes | memoryview, kind: type[T]) -> T:
    """Decrypt and decode a value with the scan's key. Raises ScanUnavailableError."""
    return unseal(_get_cipher(scan), sealed, kind)


def read_chunk[T](scan: Scan, kind: ScanChunk.Kind, value_type: type[T], first: int = 1) -> T:
    """Load and decrypt one chunk of a scan's data. Raises ScanUnavailableError if the scan was deleted."""
    return next(iter_chunks(scan, kind, value_type, [first]))


def iter_chunks[T](scan: Scan, kind: ScanChunk.Kind, value_type: type[T], numbers: Sequence[int]) -> Iterator[T]:
    """Yield one chunk of each of these segments. Raises ScanUnavailableError."""
    for start in range(0, len(numbers), _CHUNKS_PER_QUERY):
        batch = numbers[start : start + _CHUNKS_PER_QUERY]
        found = dict(ScanChunk.objects.filter(scan=scan, kind=kind, first__in=batch).values_list("first", "sealed"))
        if len(found) < len(batch):
            raise ScanUnavailableError
        for number in batch:
            yield decrypt_value(scan, found[number], value_type)


def delete_scans(scans: QuerySet[Scan]) -> None:
    """Delete scans and their peeked messages in small transactions."""
    ids = list(scans.values_list("pk", flat=True))
    Scan.objects.filter(pk__in=ids).update(expires_ms=0)
    delete_segments(get_peeked_segments(*ids))
    delete_in_batches(ScanChunk.objects.filter(scan_id__in=ids), at_once=50)
    Scan.objects.filter(pk__in=ids).delete()


def can_decrypt(scan: Scan) -> bool:
    """Return whether the installation still has the key that the scan was encrypted with."""
    return find_cipher(scan.sealed_key) is not None


def _get_cipher(scan: Scan) -> AESGCM:
    cipher = find_cipher(scan.sealed_key)
    if cipher is None:
        raise ScanUnavailableError("These copies were encrypted with a key that is no longer in the key list.")
    return cipher


def get_scan_jobs(broker_id: int, vhost: str, queue: str) -> QuerySet[Job]:
    """Return a queue's scan jobs, newest first."""
    source = build_scan_lock_key(broker_id, vhost, queue)
    # Only restoring a backup pauses a scan, and nothing resumes it.
    return Job.objects.filter(kind=SCAN, source=source).exclude(state=JobState.PAUSED).order_by("-pk")


def build_scan_lock_key(broker_id: int, vhost: str, queue: str) -> str:
    """Return the key that allows one job per scan. Replays use another, so that a paused one can't prevent a scan."""
    return json.dumps([SCAN, broker_id, vhost, queue])
