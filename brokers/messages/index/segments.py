"""Loads the messages that a scan indexes. The scan has no copy of them."""

import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import batched
from typing import Final

import numpy as np

from brokers.core.large_tables import match_ids
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.index.index import ScanIndex, load_index
from brokers.messages.index.records import to_position
from brokers.messages.index.store import ScanUnavailableError, StoredMessage
from brokers.messages.models import ArchivedMessage, Place, Scan
from brokers.messages.store.segments import SEGMENT_MESSAGES, Position, read_segment
from brokers.rabbitmq.amqp.raw_message import RawMessage

logger = logging.getLogger(__name__)

NO_CONTENT: Final = RawMessage(b"", b"")
_CACHED_SEGMENTS: Final = 8
_WAITING: Final = frozenset({Place.HERE.value, Place.LEAVING.value})


class MessageLoader:
    """Keeps the last few segments that it has decrypted, so use one for all reads of a request or step."""

    def __init__(self, scan: Scan) -> None:
        self._scan = scan
        self._read_segment = lru_cache(maxsize=_CACHED_SEGMENTS)(_read_segment)

    def iter_contents(self, origins: Iterable[int]) -> Iterator[RawMessage | None]:
        """Yield each whole message, or None if it has left the store or can't be decrypted."""
        if not self._scan.is_archive:
            yield from map(self._read, map(to_position, origins))
            return
        for batch in batched(origins, 2 * SEGMENT_MESSAGES, strict=False):
            positions = _find_archived(batch)
            for pk in batch:
                raw = self._read(positions.get(pk))
                # The content may have moved to another segment since the rows were loaded.
                yield raw or (self._read(_find_archived([pk]).get(pk)) if pk in positions else None)

    def iter_messages(self, index: ScanIndex, rows: Iterable[int]) -> Iterator[StoredMessage]:
        """Yield the messages in these rows. Raises ScanUnavailableError."""
        columns = index.records[["origin", "position", "digest", "size", "delivery_count", "removal"]]
        for batch in batched(rows, 2 * SEGMENT_MESSAGES, strict=False):
            records = columns[list(batch)]
            contents = self.iter_contents(records["origin"].tolist())
            for (origin, position, digest, size, count, removal), raw in zip(records.tolist(), contents, strict=True):
                if raw is None and self._scan.is_peek and not removal:
                    raise ScanUnavailableError
                yield StoredMessage(
                    position,
                    digest.hex(),
                    truncate_body(raw or NO_CONTENT),
                    size,
                    None if count < 0 else count,
                    origin if self._scan.is_archive else None,
                    has_content=raw is not None,
                )

    def _read(self, position: Position | None) -> RawMessage | None:
        return None if position is None else self._read_segment(position[0]).get(position[1])


def truncate_body(raw: RawMessage) -> RawMessage:
    """The decoder reads no further, so masking and grouping give the same result as for the whole body."""
    return replace(raw, body=raw.body[: MAX_BYTES + 1]) if len(raw.body) > MAX_BYTES + 1 else raw


def iter_messages(scan: Scan, index: ScanIndex, rows: Iterable[int]) -> Iterator[StoredMessage]:
    """Yield the messages in these rows. Raises ScanUnavailableError."""
    return MessageLoader(scan).iter_messages(index, rows)


def iter_scanned_messages(scan: Scan) -> Iterator[StoredMessage]:
    """Yield the messages that a peek's last read found, in queue order."""
    index = load_index(scan)
    was_read = index.build_mask_for_last_read() & (index.records["stored_ms"] <= (scan.scanned_ms or 0))
    return iter_messages(scan, index, index.list_rows(was_read))


def find_message(scan: Scan, digest: str) -> StoredMessage | None:
    """Return a peek's first message with this hexadecimal digest, even if Warren has removed it since the read."""
    index = load_index(scan)
    rows = np.flatnonzero(index.build_mask_for_digests([digest], index.build_mask_for_last_read()))
    return next((message for message in iter_messages(scan, index, rows) if message.has_content), None)


def _find_archived(ids: Sequence[int]) -> dict[int, Position]:
    rows = ArchivedMessage.objects.filter(match_ids(ids)).values_list("pk", "place", "segment", "slot")
    return {pk: (segment_id, slot or 0) for pk, place, segment_id, slot in rows if place in _WAITING}


def _read_segment(segment_id: int) -> dict[int, RawMessage]:
    try:
        return read_segment(segment_id)
    except ArchiveUnreadableError as error:
        logger.warning("A scan is leaving out messages: %s", error.detail)
        return {}
