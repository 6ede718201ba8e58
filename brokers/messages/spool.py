"""Letters on their way through a file that nobody else sees: any number of them, without the memory for it."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator

import msgspec

from brokers.messages.look import FoundLetter

_IN_MEMORY = 8 << 20


class Spool:
    """Add letters, then read them. The file is gone once the `with` block or the process ends.

    A queue's letters are thus held only while they are copied, however slowly they are read afterwards.
    """

    def __init__(self) -> None:
        self._file = tempfile.SpooledTemporaryFile(_IN_MEMORY, prefix="warren-letters-")  # noqa: SIM115 - see `__exit__`
        self.count = 0

    def __enter__(self) -> Spool:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def add(self, letter: FoundLetter) -> None:
        """Add a letter. Raises OSError where the disk is full."""
        data = _encoder.encode(letter)
        self._file.write(len(data).to_bytes(4, "big"))
        self._file.write(data)
        self.count += 1

    def __iter__(self) -> Iterator[FoundLetter]:
        self._file.seek(0)
        while size := self._file.read(4):
            yield _decoder.decode(self._file.read(int.from_bytes(size, "big")))


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(FoundLetter)
