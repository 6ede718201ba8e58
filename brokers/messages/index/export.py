"""Exports selected messages from scans, in the JSON Lines format that Warren can publish."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import msgspec

from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import ContentReader, iter_with_reader
from brokers.messages.index.index import Mask, ScanIndex
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.store import ScanUnavailableError, StoredMessage
from brokers.messages.index.values import iter_texts
from brokers.messages.models import Scan
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import iter_loaded_messages
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json

_PIECE_BYTES: Final = 256 << 10


@dataclass(frozen=True)
class ScanExport:
    """The selected messages of one scan, except for those whose bodies Warren has only in part."""

    scan: Scan
    index: ScanIndex
    selected: Mask

    @cached_property
    def _exported(self) -> Mask:
        return self.selected if self.scan.is_archive else self.selected & (self.index.records["size"] <= MAX_BYTES)

    @property
    def count(self) -> int:
        return int(self._exported.sum())

    @property
    def too_large(self) -> int:
        return int(self.selected.sum()) - self.count

    def has_masks(self, reader: ContentReader) -> bool:
        """Return whether the export would mask a value. Raises ScanUnavailableError."""
        if not reader.has_masking_rules:
            return False
        # The search text is masked, and covers all but the largest messages.
        candidates = self.index.records["is_cut"] | self.index.pending_mask
        for rows, texts in iter_texts(self.scan, self.index, self._exported):
            candidates[rows] |= [MASK in text for text in texts]
        messages = iter_messages(self.scan, self.index, self.index.list_rows(candidates & self._exported))
        return any(reader.read(_load_whole_message(message)).masked_value_count for message in messages)

    def iter_pieces(self, reader: ContentReader, *, allow_masks: bool) -> Iterator[bytes]:
        """Yield whole lines in queue order. Raises ScanUnavailableError or MaskedExportError."""
        messages, piece = iter_messages(self.scan, self.index, self.index.list_rows(self._exported)), bytearray()
        for message, current in iter_with_reader(messages, reader):
            raw = _load_whole_message(message)
            content = current.read(raw)
            if not allow_masks:
                content.require_no_masks()
            try:
                fields = message_to_json(content.export())
            except CodecError:
                fields = message_to_json(
                    current.read(RawMessage(raw.exchange, raw.routing_key, body=raw.body)).export()
                )
                fields["remark"] = "The message properties can't be read."
            piece += msgspec.json.encode(fields) + b"\n"
            if len(piece) >= _PIECE_BYTES:
                yield bytes(piece)
                piece.clear()
        yield bytes(piece)


def _load_whole_message(message: StoredMessage) -> RawMessage:
    if message.has_content and not message.is_body_truncated:
        return message.raw
    row = next(iter_loaded_messages([message.archive_id or 0], skips_damaged=False), None)
    if row is None:
        raise ScanUnavailableError("A message left the archive during the export.")
    return read_content(row)
