"""Erases what scans still have of messages that Warren has removed."""

from collections.abc import Collection

import msgspec
import numpy as np
from django.db import transaction

from brokers.jobs.models import LIVE
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.index import store
from brokers.messages.index.draft import renumber
from brokers.messages.index.fields import load_columns
from brokers.messages.index.group_rows import build_scan_groups, remove_message_text
from brokers.messages.index.index import Mask, ScanIndex, load_index, load_summary
from brokers.messages.index.records import RemovalKind
from brokers.messages.index.removals import exclude_removed_messages_from_scan
from brokers.messages.index.segments import NO_CONTENT, delete_unused_segments
from brokers.messages.index.store import get_scan_jobs
from brokers.messages.index.upkeep import erase_from_archive_scan, is_outdated
from brokers.messages.index.values import SegmentText, iter_fields
from brokers.messages.jobs.peek.job import discard_scans
from brokers.messages.models import NEVER_MS, Scan, ScanChunk

Kind = ScanChunk.Kind


def erase_from_scans(broker_id: int, vhost: str, queue: str, digests: Collection[bytes]) -> None:
    """Erase removed messages from the scans of a queue and of its archive. Call this outside a transaction.

    Identical messages that are still in the queue or the archive stay. A queue's scan that can't be edited now, for
    example during a rescan, is discarded.
    """
    wanted = set(digests)
    if not wanted:
        return
    erase_from_archive_scan(broker_id, vhost, queue, wanted)
    scans = Scan.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue).exclude(expires_ms=NEVER_MS)
    for scan in scans:
        if not _erase_in_place(scan, wanted):
            discard_scans(scans.filter(pk=scan.pk))


def _erase_in_place(scan: Scan, digests: set[bytes]) -> bool:
    rescans = get_scan_jobs(scan.broker_id, scan.vhost, scan.queue).filter(state__in=LIVE)
    if scan.is_archive or not scan.is_ready or is_outdated(scan):
        return False
    try:
        exclude_removed_messages_from_scan(scan)
        index = load_index(scan)
        is_erased = np.array([digest in digests for digest in index.records["digest"].tolist()], np.bool_)
        is_erased &= ~index.remaining_mask
        if rescans.exists():
            return not is_erased.any()
        delete_unused_segments(scan, index.segments)
        if is_erased.any():
            _erase_from_segments(scan, index, is_erased)
            _erase_from_index(scan, index, is_erased)
    except store.ScanUnavailableError:
        return False
    # A rescan that has started meanwhile may have loaded the messages before they were erased.
    return not rescans.exists() and Scan.objects.filter(pk=scan.pk, revision=scan.revision).exists()


def _erase_from_segments(scan: Scan, index: ScanIndex, is_erased: Mask) -> None:
    for segment, rows in index.list_segments(is_erased):
        offsets = set(np.flatnonzero(is_erased[rows]).tolist())
        messages = store.read_chunk(scan, Kind.MESSAGES, list[store.StoredMessage], segment.number)
        for offset in offsets:
            messages[offset] = msgspec.structs.replace(messages[offset], raw=NO_CONTENT, has_content=False)
        SegmentText.load(scan, segment.number).copy_without(offsets).save(scan, segment.number)
        _replace_chunk(scan, Kind.MESSAGES, messages, segment.number)


def _erase_from_index(scan: Scan, index: ScanIndex, is_erased: Mask) -> None:
    """Remove the routes, variants, field values and examples that only the erased messages had."""
    stored = load_index(scan, with_recent_removals=False)
    records = stored.records
    # A rescan would reuse the row of a missing message if an identical one arrived.
    is_missing = np.array([False, *(one.kind is RemovalKind.GONE for one in stored.removals)])[records["removal"]]
    records["digest"][is_erased & is_missing] = b""
    routes = list(dict.fromkeys([*stored.routes, None]))
    records["route"][is_erased] = routes.index(None)
    stored.packed_routes = msgspec.Raw(msgspec.msgpack.encode([routes[one] for one in renumber(records["route"])]))
    used = set(records[["group", "variant"]][index.remaining_mask].tolist())
    stored.variants = [
        [text if (group, number) in used else "" for number, text in enumerate(texts)]
        for group, texts in enumerate(stored.variants)
    ]
    names = {name for _, fields in iter_fields(scan, index, ~is_erased) for name in fields}
    stored.field_names = [name for name in stored.field_names if name in names]
    columns = [column for column in load_columns(scan) if column.name in names]
    for column in columns:
        codes = set(np.frombuffer(column.codes, np.uint8)[index.remaining_mask].tolist())
        column.values[:] = [value if code in codes else "" for code, value in enumerate(column.values, 1)]
    summaries = {
        row.number: row.sealed
        for row in build_scan_groups(scan, index, load_queue_reader(scan.broker_id, scan.vhost, scan.queue))
    }
    with transaction.atomic():
        if not Scan.objects.filter(pk=scan.pk, revision=scan.revision).update(revision=scan.revision):
            raise store.ScanUnavailableError
        _replace_chunk(scan, Kind.INDEX, stored)
        _replace_chunk(scan, Kind.FIELDS, (scan.revision, columns))
        scan.chunks.filter(kind=Kind.DRAFT).delete()
        for row in scan.groups.filter(number__in=set(records["group"][is_erased].tolist())):
            emptied = store.encrypt_value(scan, remove_message_text(load_summary(scan, row)))
            row.sealed = summaries.get(row.number, emptied)
            row.save(update_fields=["sealed"])


def _replace_chunk(scan: Scan, kind: Kind, value: object, number: int = 1) -> None:
    scan.chunks.filter(kind=kind, first=number).update(sealed=store.encrypt_value(scan, value))
