"""Buffers any number of messages in a temporary file, encrypted with a key that exists only in memory."""

import tempfile
from collections.abc import Iterator

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from brokers.messages.cipher import seal, unseal
from brokers.messages.reading.peek.report import PeekedMessage

_IN_MEMORY = 8 << 20


class Spool:
    """A temporary file of messages, deleted when the `with` block or the process ends.

    A peek can write messages here and requeue them right away, instead of holding them unacked during slow processing.
    """

    def __init__(self) -> None:
        self._file = tempfile.SpooledTemporaryFile(_IN_MEMORY, prefix="warren-messages-")  # noqa: SIM115 - see `__exit__`
        self._cipher = AESGCM(AESGCM.generate_key(256))
        self.count = 0

    def __enter__(self) -> Spool:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def add(self, message: PeekedMessage) -> None:
        """Append a message. Raises OSError if the disk is full."""
        data = seal(self._cipher, message)
        self._file.write(len(data).to_bytes(4, "big"))
        self._file.write(data)
        self.count += 1

    def __iter__(self) -> Iterator[PeekedMessage]:
        self._file.seek(0)
        while size := self._file.read(4):
            yield unseal(self._cipher, self._file.read(int.from_bytes(size, "big")), PeekedMessage)
