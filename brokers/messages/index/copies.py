"""Tells the scan of a queue's copies which undo copies, edits and safety copies the store has."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby, islice

import numpy as np
from django.db.models import Count, QuerySet, Sum

from brokers.messages.identity import hash_message
from brokers.messages.index.index import load_index
from brokers.messages.index.records import FORGOTTEN, LoadedMessage, group_by_segment, to_origin, to_position
from brokers.messages.index.segments import truncate_body
from brokers.messages.index.update import Update
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Reason, Scan
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.messages.store.segments import can_decrypt, get_queue_keys, get_segments, read_intact_segment


def count_copies_by_queue(broker_id: int) -> Counter[tuple[str, str]]:
    counts: Counter[tuple[str, str]] = Counter()
    of_jobs = get_segments(Reason.UNDO, Reason.EDIT).filter(key__broker=broker_id)
    for vhost, queue, count in of_jobs.values_list("key__vhost", "key__queue").annotate(Sum("count")):
        counts[vhost, queue] += count
    safety_copies = get_safety_copies().filter(broker=broker_id)
    for vhost, queue, count in safety_copies.values_list("vhost", "queue").annotate(Count("pk")):
        counts[vhost, queue] += count
    return counts


def iter_job_messages(origins: Sequence[int]) -> Iterator[LoadedMessage]:
    """Yield the messages that are still at these ascending origins. Each segment knows its job and its time."""
    for segment_id, positions in groupby(map(to_position, origins), lambda position: position[0]):
        contents = read_intact_segment(segment_id) or {}
        segment = ArchiveSegment.objects.filter(pk=segment_id).values_list("stored_ms", "job_id")
        stored_ms, job_id = segment.first() or (0, None)
        for position in positions:
            if raw := contents.get(position[1]):
                digest = hash_message(raw)
                yield LoadedMessage(
                    to_origin(position), truncate_body(raw), len(raw.body), digest, stored_ms or 0, None, job_id
                )


def list_origins(segment_id: int) -> list[int]:
    """Return the origins of a segment's messages. A damaged segment has none."""
    return [to_origin((segment_id, slot)) for slot in read_intact_segment(segment_id) or ()]


class Copies:
    """The messages that the scan of a queue's copies should have. A copy that leaves the store is forgotten at once."""

    def __init__(self, scan: Scan) -> None:
        self._scan = scan
        keys = list(get_queue_keys(*scan.place).exclude(reason=Reason.PEEKED))
        readable = [key.pk for key in keys if can_decrypt(key)]
        self._lacks_key = len(readable) < len(keys)
        self._damaged = ArchiveSegment.objects.filter(key__in=readable, is_damaged=True).values("pk")
        self._segments = get_segments(Reason.UNDO, Reason.EDIT).filter(key__in=readable).exclude(pk__in=self._damaged)
        safety_copies = get_safety_copies().filter(broker=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
        self._safety_copies = safety_copies.filter(segment__key__in=readable).exclude(segment__in=self._damaged)

    def find_limit_reason(self) -> str:
        return "Some stored messages can't be decrypted." if self._lacks_key or self._damaged.exists() else ""

    def compare(self, update: Update) -> list[int]:
        index = load_index(self._scan)
        indexed = index.records["origin"][index.remaining_mask]
        last_origin = update.editor.manifest.last_id
        last_segment = to_position(last_origin)[0]
        known = group_by_segment(indexed)
        current = _list_safety_origins(self._safety_copies.filter(segment__lte=last_segment))
        for pk, count in self._segments.filter(pk__lte=last_segment).values_list("pk", "count"):
            # Messages only ever leave a job's segment, so an equal count proves that none did.
            current += known[pk].tolist() if len(known.get(pk, ())) == count else list_origins(pk)
        records = index.records.copy()
        records["removal"][index.remaining_mask & ~np.isin(records["origin"], current)] = len(index.removals) + 1
        update.replace_rows(index, records, [*index.removals, FORGOTTEN])
        return [origin for origin in np.setdiff1d(current, indexed).tolist() if origin <= last_origin]

    def list_newer(self, last_origin: int, limit: int) -> list[int]:
        first_segment = to_position(last_origin)[0]
        ids = self._segments.filter(pk__gte=first_segment).order_by("pk").values_list("pk", flat=True)
        of_jobs = (origin for pk in ids for origin in list_origins(pk) if origin > last_origin)
        safety_origins = _list_safety_origins(self._safety_copies.filter(segment__gte=first_segment))
        newer = [*islice(of_jobs, limit), *(origin for origin in safety_origins if origin > last_origin)]
        return sorted(newer)[:limit]

    def iter_messages(self, origins: Sequence[int]) -> Iterator[LoadedMessage]:
        rows = self._safety_copies.filter(segment__in={to_position(origin)[0] for origin in origins})
        archived = {
            to_origin((segment_id, slot or 0)): (archived_ms, job_id)
            for segment_id, slot, archived_ms, job_id in rows.values_list("segment", "slot", "archived_ms", "job")
        }
        for message in iter_job_messages(origins):
            stored_ms, job_id = archived.get(message.origin, (message.stored_ms, message.job_id))
            yield message._replace(stored_ms=stored_ms, job_id=job_id)


def _list_safety_origins(rows: QuerySet[ArchivedMessage]) -> list[int]:
    return [to_origin((segment_id, slot or 0)) for segment_id, slot in rows.values_list("segment", "slot")]
