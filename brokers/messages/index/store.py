"""Stores queue scans in encrypted form, and defines their size limits and expiry time."""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import wraps
from typing import Final

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.db.models import Q, QuerySet, Sum

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.jobs.models import Job, JobState
from brokers.messages.cipher import create_sealed_key, find_cipher, seal, unseal
from brokers.messages.errors import MessagesError
from brokers.messages.models import NEVER_MS, Scan, ScanChunk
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


class StoredMessage(msgspec.Struct, frozen=True, array_like=True):
    """A message stored in a queue scan, without any masking.

    Very large bodies are truncated, but `size` is always the full body size in bytes.
    """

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
        """Whether the body was too large to store in full."""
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
    """Create an empty scan with its own encryption key."""
    sealed_key = create_sealed_key()
    return Scan.objects.create(
        broker=broker,
        vhost=vhost,
        queue=queue,
        by_whom=by_whom,
        sealed_key=sealed_key,
        expires_ms=clock.now_ms() + KEPT_MS,
    )


def get_usable_scans() -> QuerySet[Scan]:
    """Return the scans that are complete and have not expired. A queue and its archive have at most one each."""
    of_queues = Q(is_archive=False, is_ready=True, expires_ms__gt=clock.now_ms())
    return Scan.objects.filter(of_queues | Q(expires_ms=NEVER_MS, revision__gt=0))


def find_latest_scan(broker_id: int, vhost: str, queue: str, *, is_archive: bool = False) -> Scan | None:
    """Return the current scan of a queue or of its archive."""
    scans = get_usable_scans().filter(broker_id=broker_id, vhost=vhost, queue=queue, is_archive=is_archive)
    return scans.order_by("-pk").first()


def get_scan_id(scan: Scan) -> int:
    """Return the ID that URLs and the API use. It changes with each rescan."""
    return scan.revision or scan.pk


def count_remaining_messages(scan: Scan) -> int:
    """Count the scanned messages that Warren has not removed."""
    count: int = scan.groups.aggregate(total=Sum("count", default=0))["total"]
    return count


def encrypt_value(scan: Scan, value: object) -> bytes:
    """Compress and encrypt a value with the scan's key."""
    return seal(_get_cipher(scan), value)


def decrypt_value[T](scan: Scan, sealed: bytes | memoryview, kind: type[T]) -> T:
    """Decrypt and decode a value with the scan's key. Raises ScanUnavailableError."""
    return unseal(_get_cipher(scan), sealed, kind)


def write_chunk(scan: Scan, kind: ScanChunk.Kind, value: object, first: int = 1) -> int:
    """Encrypt and store one chunk of a scan's data, and return its stored size in bytes."""
    sealed = encrypt_value(scan, value)
    ScanChunk.objects.create(scan=scan, kind=kind, first=first, sealed=sealed)
    return len(sealed)


def read_chunk[T](scan: Scan, kind: ScanChunk.Kind, value_type: type[T], first: int = 1) -> T:
    """Load and decrypt one chunk of a scan's data. Raises ScanUnavailableError if the scan was deleted."""
    sealed = ScanChunk.objects.filter(scan=scan, kind=kind, first=first).values_list("sealed", flat=True).first()
    if sealed is None:
        raise ScanUnavailableError
    return decrypt_value(scan, sealed, value_type)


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
    """Delete scans in small transactions."""
    ids = list(scans.values_list("pk", flat=True))
    Scan.objects.filter(pk__in=ids).update(is_ready=False, expires_ms=0)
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
    """Return the lock key that allows only one job per scan at a time.

    It differs from the key that replays use, so that a paused replay doesn't prevent a scan.
    """
    return json.dumps([SCAN, broker_id, vhost, queue])
