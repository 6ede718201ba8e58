"""Holds the messages that RabbitMQ has delivered until they are read.

A prefetch limits deliveries only by count, so a run of unexpectedly large messages can bring gigabytes. Leaving them in
the socket is no option, because they would block RabbitMQ's replies and heartbeats. What doesn't fit in memory
therefore goes to a temporary file, encrypted with a key that exists only in memory.
"""

import logging
import os
import tempfile
import weakref
from collections import deque
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.conf import settings

from brokers.messages.batching import BATCH_BYTES
from brokers.messages.cipher import seal, unseal
from brokers.messages.reading.consuming.prefetch import PREFETCH_BYTES
from brokers.rabbitmq.amqp.channel import Delivery

logger = logging.getLogger(__name__)

# A prefetch that was estimated about right needs no file.
MEMORY_BYTES: Final = PREFETCH_BYTES * 3 // 2


class _StoredDelivery(NamedTuple):
    tag: int
    size: int
    file: _OverflowFile
    offset: int
    length: int


class _OverflowFile:
    """A temporary file that is deleted once nothing refers to it."""

    def __init__(self) -> None:
        # In a container, the temporary folder is often in memory.
        self._file = tempfile.TemporaryFile(buffering=0, dir=settings.WARREN_DATA_DIR)  # noqa: SIM115 - see below
        weakref.finalize(self, self._file.close)
        self._cipher = AESGCM(AESGCM.generate_key(256))
        self._end = 0

    def store(self, message: Delivery) -> _StoredDelivery:
        """Raises OSError if the disk is full."""
        sealed = memoryview(seal(self._cipher, message))
        stored = _StoredDelivery(message.tag, message.size, self, self._end, len(sealed))
        while sealed:
            written = os.pwrite(self._file.fileno(), sealed, self._end)
            self._end += written
            sealed = sealed[written:]
        return stored

    def load(self, stored: _StoredDelivery) -> Delivery:
        return unseal(self._cipher, os.pread(self._file.fileno(), stored.length, stored.offset), Delivery)


class DeliveryBuffer:
    """One channel's unread deliveries, in order. `size` is their total in bytes."""

    def __init__(self) -> None:
        self.size = 0
        self._messages: deque[Delivery | _StoredDelivery] = deque()
        self._stored_size = 0
        self._file: _OverflowFile | None = None

    def __len__(self) -> int:
        return len(self._messages)

    @property
    def last_tag(self) -> int:
        """The newest delivery tag, or 0 if the buffer is empty."""
        return self._messages[-1].tag if self._messages else 0

    def append(self, message: Delivery) -> None:
        self.size += message.size
        if self._messages and self.size - self._stored_size > MEMORY_BYTES:
            self._messages.append(self._move_to_file(message))
        else:
            self._messages.append(message)

    def pop_batch(self) -> list[Delivery]:
        """Remove and return the oldest deliveries, until they amount to `BATCH_BYTES`."""
        batch = []
        total = 0
        while self._messages and total < BATCH_BYTES:
            message = self._messages.popleft()
            if isinstance(message, _StoredDelivery):
                self._stored_size -= message.size
                message = message.file.load(message)
            batch.append(message)
            total += message.size
        self.size -= total
        if not self._stored_size:
            self._file = None
        return batch

    def clear(self) -> None:
        self.size = 0
        self._messages.clear()
        self._stored_size = 0
        self._file = None

    def _move_to_file(self, message: Delivery) -> Delivery | _StoredDelivery:
        try:
            self._file = self._file or _OverflowFile()
            stored = self._file.store(message)
        except OSError as error:
            # Giving up the read would requeue the messages, which can use up their delivery limit.
            logger.warning("Keeping a delivery in memory, because a temporary file can't be written: %s", error)
            return message
        self._stored_size += stored.size
        return stored
