"""Finds the messages that a replay's ledger describes, wherever Warren still has a copy."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property

from django.db.models import Q

from brokers.messages.errors import ContentUnavailableError
from brokers.messages.identity import hash_message
from brokers.messages.index.index import DigestMatcher, ScanIndex, load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.models import LedgerBatch, Scan
from brokers.messages.store.segments import read_intact_segment
from brokers.messages.store.undo_copies import get_undo_segments
from brokers.rabbitmq.amqp.raw_message import RawMessage

# The undo copies of deleted messages are written just before their batch is logged.
_SLACK_MS = 5000


class OriginalFinder:
    """Searches a job's undo copies, and the scans of its queue and of that queue's archive."""

    def __init__(self, job_id: int, broker_id: int, vhost: str, queue: str) -> None:
        self._job_id = job_id
        self._place = broker_id, vhost, queue

    def find_messages(self, batch: LedgerBatch, digests: set[bytes]) -> dict[bytes, RawMessage]:
        """Return some of a batch's messages by digest. Those that are gone or can't be read are left out."""
        found: dict[bytes, RawMessage] = {}
        for segment_id in self._list_undo_segments(batch):
            if digests <= found.keys():
                break
            with suppress(ContentUnavailableError):
                found.update({hash_message(one): one for one in (read_intact_segment(segment_id) or {}).values()})
        if missing := digests - found.keys():
            with suppress(ContentUnavailableError, ScanUnavailableError):
                found.update(self._iter_scanned_messages(missing))
        return found

    def _list_undo_segments(self, batch: LedgerBatch) -> list[int]:
        """Return the segments that can have the batch's messages, the most likely first."""
        written_ms = batch.written_ms
        settled_ms = batch.settled_ms or batch.written_ms
        is_sent = Q(required_acks=self._sent_counts.get(batch.number, 0))
        is_deleted = Q(required_acks=None, stored_ms__range=(written_ms - _SLACK_MS, settled_ms + _SLACK_MS))
        segments = get_undo_segments(self._job_id).filter(is_sent | is_deleted).values_list("pk", "stored_ms")
        return [pk for pk, _ in sorted(segments, key=lambda segment: abs((segment[1] or 0) - written_ms))]

    @cached_property
    def _sent_counts(self) -> dict[int, int]:
        """How many messages the job had sent after each batch."""
        counts, total = {}, 0
        batches = LedgerBatch.objects.filter(job_id=self._job_id).order_by("number")
        for number, outcomes in batches.values_list("number", "outcomes").iterator():
            total += bytes(outcomes).count(MessageOutcome.SENT)
            counts[number] = total
        return counts

    def _iter_scanned_messages(self, digests: set[bytes]) -> Iterator[tuple[bytes, RawMessage]]:
        for scan, index, matcher in self._scans:
            rows = sorted(row for digest in digests if (row := matcher.find(digest)) is not None)
            for message in iter_messages(scan, index, rows):
                if message.has_content:
                    yield bytes.fromhex(message.digest), message.raw

    @cached_property
    def _scans(self) -> list[tuple[Scan, ScanIndex, DigestMatcher]]:
        scans = []
        for is_archive in (False, True):
            if scan := find_latest_scan(*self._place, is_archive=is_archive):
                with suppress(ScanUnavailableError):
                    index = load_index(scan)
                    scans.append((scan, index, DigestMatcher(index, index.unerased_mask)))
        return scans
