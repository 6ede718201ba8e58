"""Stores queue scans in encrypted form, and defines their size limits and expiry time."""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Final, TypeVar

import msgspec
import zstandard
from cryptography.fernet import InvalidToken
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.conf import settings
from django.db.models import QuerySet

from brokers import clock
from brokers.batch_delete import delete_in_batches
from brokers.clock import DAY_MS
from brokers.content.decoding.values import MAX_BYTES
from brokers.messages.errors import MessagesError
from brokers.messages.models import Scan, ScanChunk
from brokers.messages.peeking import PeekedMessage
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.credentials import get_fernet
from brokers.registry.models import Broker

KEPT_MS: Final = DAY_MS
MAX_MESSAGES: Final = 100_000
# Limits in bytes: one scan's messages after compression, and all scans together.
MAX_SCAN_BYTES: Final = 256 << 20
MAX_TOTAL_BYTES: Final = 2 << 30
# Opening a message decrypts its whole chunk, so chunks are small.
_CHUNK_MESSAGES: Final = 250
_CHUNK_BYTES: Final = 1 << 20
_NONCE_SIZE: Final = 12

T = TypeVar("T")


class ScanUnavailableError(MessagesError):
    """The scan has expired, was replaced, or can't be used yet."""

    def __init__(self, sentence: str = "This scan has expired or was replaced by a newer scan.") -> None:
        super().__init__(sentence)


class StoredMessage(msgspec.Struct, frozen=True, array_like=True):
    """A message stored in a queue scan, without any masking.

    Very large bodies are truncated, but `size` is always the full body size in bytes.
    """

    position: int
    digest: str
    letter: RawMessage
    size: int
    delivery_count: int | None = None

    @property
    def is_body_truncated(self) -> bool:
        """Whether the body was too large to store in full."""
        return self.size > len(self.letter.body)


class MessageWriter:
    """Stores a scan's messages as they are read from the queue.

    Once the scan reaches its size limit, further messages are not stored and `is_full` becomes true.
    """

    def __init__(self, scan: Scan) -> None:
        self.count = 0
        self.stored_bytes = 0
        self.is_full = False
        self._scan = scan
        self._pending: list[StoredMessage] = []
        self._pending_bytes = 0

    def add(self, found: PeekedMessage) -> None:
        """Add a message to the scan. Messages must be added in queue order."""
        if self.stored_bytes >= MAX_SCAN_BYTES:
            self.is_full = True
            return
        message, size = found.letter, len(found.letter.body)
        if size > MAX_BYTES:
            # The decoder reads no further, so masking and grouping give the same result as for the whole body.
            message = replace(message, body=message.body[: MAX_BYTES + 1])
        self.count += 1
        self._pending.append(StoredMessage(self.count, found.digest, message, size, found.delivery_count))
        self._pending_bytes += len(message.properties) + len(message.body)
        if len(self._pending) >= _CHUNK_MESSAGES or self._pending_bytes >= _CHUNK_BYTES:
            self.flush()

    def flush(self) -> None:
        """Write the buffered messages to the database."""
        if self._pending:
            first = self._pending[0].position
            self.stored_bytes += write_chunk(self._scan, ScanChunk.Kind.MESSAGES, self._pending, first)
        self._pending, self._pending_bytes = [], 0


def create_scan(broker: Broker, vhost: str, queue: str, by_whom: str) -> Scan:
    """Create an empty scan with its own encryption key."""
    sealed_key = get_fernet().encrypt(AESGCM.generate_key(256))
    return Scan.objects.create(
        broker=broker,
        vhost=vhost,
        queue=queue,
        by_whom=by_whom,
        sealed_key=sealed_key,
        expires_ms=clock.now_ms() + KEPT_MS,
    )


def get_usable_scans() -> QuerySet[Scan]:
    """Return the scans that are complete and have not expired. There is at most one per queue."""
    return Scan.objects.filter(is_ready=True, expires_ms__gt=clock.now_ms())


def find_scan(broker_id: int, scan_id: int) -> Scan | None:
    """Return a scan, or None if it has expired or was replaced."""
    return get_usable_scans().filter(broker_id=broker_id, pk=scan_id).first()


def find_latest_scan(broker_id: int, vhost: str, queue: str) -> Scan | None:
    """Return a queue's current scan."""
    return get_usable_scans().filter(broker_id=broker_id, vhost=vhost, queue=queue).order_by("-pk").first()


def encrypt_value(scan: Scan, value: object) -> bytes:
    """Compress and encrypt a value with the scan's key."""
    nonce = os.urandom(_NONCE_SIZE)
    return nonce + _get_cipher(scan).encrypt(nonce, zstandard.compress(msgspec.msgpack.encode(value), 1), None)


def decrypt_value(scan: Scan, sealed: bytes | memoryview, kind: type[T]) -> T:
    """Decrypt and decode a value with the scan's key. Raises ScanUnavailableError."""
    data = bytes(sealed)
    packed = _get_cipher(scan).decrypt(data[:_NONCE_SIZE], data[_NONCE_SIZE:], None)
    return msgspec.msgpack.decode(zstandard.decompress(packed), type=kind)


def write_chunk(scan: Scan, kind: ScanChunk.Kind, value: object, first: int = 1) -> int:
    """Encrypt and store one chunk of a scan's data, and return its stored size in bytes."""
    sealed = encrypt_value(scan, value)
    ScanChunk.objects.create(scan=scan, kind=kind, first=first, sealed=sealed)
    return len(sealed)


def read_chunk(scan: Scan, kind: ScanChunk.Kind, value_type: type[T], first: int = 1) -> T:
    """Load and decrypt one chunk of a scan's data. Raises ScanUnavailableError if the scan was deleted."""
    sealed = ScanChunk.objects.filter(scan=scan, kind=kind, first=first).values_list("sealed", flat=True).first()
    if sealed is None:
        raise ScanUnavailableError
    return decrypt_value(scan, sealed, value_type)


def list_chunk_start_positions(scan: Scan) -> list[int]:
    """Return the position of the first message in each of a scan's stored chunks.

    The scan's searchable text is stored separately, and is split at the same positions.
    """
    chunks = ScanChunk.objects.filter(scan=scan, kind=ScanChunk.Kind.MESSAGES)
    starts = list(chunks.order_by("first").values_list("first", flat=True))
    if scan.count and not starts:
        raise ScanUnavailableError
    return starts


def iter_message_chunks(scan: Scan) -> Iterator[list[StoredMessage]]:
    """Yield all messages in queue order, one chunk at a time."""
    for first in list_chunk_start_positions(scan):
        yield read_chunk(scan, ScanChunk.Kind.MESSAGES, list[StoredMessage], first)


def read_messages(scan: Scan, positions: Iterable[int]) -> list[StoredMessage]:
    """Return the messages at these positions, in the given order. Unknown positions are skipped."""
    wanted, starts = (
        [position for position in positions if 1 <= position <= scan.count],
        list_chunk_start_positions(scan),
    )
    found: dict[int, StoredMessage] = {}
    first, chunk = 0, list[msgspec.Raw]()
    for position in sorted(wanted):
        if position >= first + len(chunk):
            first = starts[bisect_right(starts, position) - 1]
            chunk = read_chunk(scan, ScanChunk.Kind.MESSAGES, list[msgspec.Raw], first)
        found[position] = msgspec.msgpack.decode(chunk[position - first], type=StoredMessage)
    return [found[position] for position in wanted]


def find_message(scan: Scan, digest: str) -> StoredMessage | None:
    """Return the first message with this hexadecimal digest."""
    from brokers.messages.scans.index import load_index  # noqa: PLC0415 - the index is stored through this module

    positions = load_index(scan).build_mask_for_digests([digest]).nonzero()[0] + 1
    return next(iter(read_messages(scan, positions[:1].tolist())), None)


def delete_scans(scans: QuerySet[Scan]) -> None:
    """Delete scans in small transactions."""
    ids = list(scans.values_list("pk", flat=True))
    Scan.objects.filter(pk__in=ids).update(is_ready=False, expires_ms=0)
    delete_in_batches(ScanChunk.objects.filter(scan_id__in=ids), at_once=50)
    Scan.objects.filter(pk__in=ids).delete()


def reencrypt_scan_keys() -> None:
    """Re-encrypt each scan's key with the current secret key, deleting scans that can't be decrypted."""
    for pk, sealed_key in list(Scan.objects.values_list("pk", "sealed_key")):
        try:
            Scan.objects.filter(pk=pk).update(sealed_key=get_fernet().rotate(bytes(sealed_key)))
        except InvalidToken:
            delete_scans(Scan.objects.filter(pk=pk))


def can_decrypt(scan: Scan) -> bool:
    """Return whether the installation still has the key that the scan was encrypted with."""
    try:
        _get_cipher(scan)
    except ScanUnavailableError:
        return False
    return True


def _get_cipher(scan: Scan) -> AESGCM:
    return _decrypt_scan_key(bytes(scan.sealed_key), tuple(settings.WARREN_SECRET_KEYS))


@lru_cache(maxsize=256)
def _decrypt_scan_key(sealed_key: bytes, keys: tuple[str, ...]) -> AESGCM:
    try:
        return AESGCM(get_fernet(keys).decrypt(sealed_key))
    except InvalidToken as error:
        raise ScanUnavailableError("This scan was encrypted with a key that is no longer in the key list.") from error
