"""Loads archived messages by ID for a scan, which stores no copy of them."""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final, NamedTuple

from django.db.models import QuerySet

from brokers.core.large_tables import Unindexed
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.models import ArchivedMessage, ArchiveKey, ArchiveSegment, Place, Scan
from brokers.messages.store import segments
from brokers.messages.store.contents import load_contents
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.storage import get_stored_messages
from brokers.rabbitmq.amqp.raw_message import RawMessage

logger = logging.getLogger(__name__)

_IDS_PER_QUERY: Final = 500
_PLAIN_BYTES_PER_QUERY: Final = 8 << 20
_COLUMNS: Final = ("pk", "place", "segment", "slot", "size", "digest", "archived_ms", "delivery_count", "job")
_STORED: Final = frozenset({Place.HERE.value, Place.LEAVING.value})


class LoadedMessage(NamedTuple):
    """As in a queue's scan, a very large body is truncated. `size` is the full size."""

    id: int
    raw: RawMessage
    size: int
    digest: bytes
    archived_ms: int
    delivery_count: int | None
    job_id: int | None


def list_unreadable_keys(scan: Scan) -> list[int]:
    keys = ArchiveKey.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
    return [key.pk for key in keys if not segments.can_decrypt(key) and key.segments.filter(job_id=None).exists()]


def list_damaged_segments(scan: Scan) -> list[int]:
    return list(_get_damaged_segments(scan).values_list("pk", flat=True))


def count_damaged_messages(scan: Scan) -> int:
    return sum(_get_damaged_segments(scan).values_list("count", flat=True)) if scan.is_archive else 0


def _get_damaged_segments(scan: Scan) -> QuerySet[ArchiveSegment]:
    place = {"key__broker": scan.broker_id, "key__vhost": scan.vhost, "key__queue": scan.queue}
    return get_damaged_segments().filter(**place, job_id=None)


def get_readable_messages(scan: Scan) -> QuerySet[ArchivedMessage]:
    rows = get_stored_messages().filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
    if damaged := list_damaged_segments(scan):
        rows = rows.exclude(segment__in=damaged)
    unreadable = list_unreadable_keys(scan)
    return rows.exclude(segment__key__in=unreadable) if unreadable else rows


def list_ids_after(stored: QuerySet[ArchivedMessage], last_id: int, limit: int) -> list[int]:
    """Try a short range first, so that each step through a long backlog doesn't sort all of it."""
    ids = stored.filter(pk__gt=last_id).order_by(Unindexed("pk")).values_list("pk", flat=True)
    near = list(ids.filter(pk__lte=last_id + 10 * limit)[:limit])
    return near if len(near) == limit else list(ids[:limit])


def iter_archived_messages(ids: Sequence[int]) -> Iterator[LoadedMessage | None]:
    """Yield one item for each ID. It is None if the message has left the archive or can't be decrypted."""
    read_segment = lru_cache(maxsize=4)(_read_segment)
    for start in range(0, len(ids), _IDS_PER_QUERY):
        batch = ids[start : start + _IDS_PER_QUERY]
        found = ArchivedMessage.objects.filter(pk__in=batch).values_list(*_COLUMNS)
        rows = {row[0]: row[2:] for row in found if row[1] in _STORED}
        small = _PLAIN_BYTES_PER_QUERY // len(batch)
        plain = _load_rows([pk for pk, row in rows.items() if row[0] is None and row[2] <= small])
        for pk in batch:
            if pk not in rows:
                yield None
                continue
            segment_id, slot, size, digest, *details = rows[pk]
            contents = read_segment(segment_id) if segment_id else {}
            # The content may have moved to another segment since the rows were loaded.
            raw = None if contents is None else contents.get(slot or 0) or plain.get(pk) or _load_rows([pk]).get(pk)
            if raw is not None and size > MAX_BYTES:
                raw = replace(raw, body=raw.body[: MAX_BYTES + 1])
            yield None if raw is None else LoadedMessage(pk, raw, size, bytes(digest), *details)


def _read_segment(segment_id: int) -> dict[int, RawMessage] | None:
    try:
        return segments.read_segment(segment_id)
    except ArchiveUnreadableError as error:
        logger.warning("The archive's scan is leaving out messages: %s", error.detail)
        return None


def _load_rows(ids: list[int]) -> dict[int, RawMessage | None]:
    rows = load_contents(ArchivedMessage.objects.filter(pk__in=ids)) if ids else []
    return {row.pk: row.loaded_content for row in rows}
