"""Analyzes the messages of a draft, and makes the draft the current scan."""

from collections.abc import Hashable, Iterable, Iterator
from typing import Any, Final

import msgspec
import numpy as np
from django.db.models import Sum
from django.db.models.functions import Length
from numpy.typing import NDArray

from brokers.jobs.running_job import RunningJob
from brokers.messages.content.reading import ContentReader, load_queue_reader
from brokers.messages.index import store
from brokers.messages.index.draft import Draft, renumber
from brokers.messages.index.extract import ERROR, IndexEntry, get_analysis_version, iter_index_entries
from brokers.messages.index.fields import Column, FieldCollector
from brokers.messages.index.group_rows import (
    MAX_GROUPS,
    OTHER,
    build_scan_groups,
    record_repeated_failures,
    save_scan_groups,
)
from brokers.messages.index.index import ScanIndex, load_summary
from brokers.messages.index.records import Segment
from brokers.messages.index.regrouping import Regrouping
from brokers.messages.index.removals import close_removal_events
from brokers.messages.index.values import Fields, decode_column, iter_fields, write_entries
from brokers.messages.index.variants import VariantFinder, list_variant_keys
from brokers.messages.models import Scan, ScanChunk

ANALYZED_COLUMNS: Final = ["group", "failed_s", "route", "token", "replays", "is_cut", "content"]


def analyze_scan(scan: Scan, draft: Draft, running: RunningJob) -> None:
    """Group and index a draft's new messages, or all of them if the settings have changed, and save the scan.

    Raises StopJob and ScanUnavailableError.
    """
    reader, index = load_queue_reader(scan.broker_id, scan.vhost, scan.queue), draft.index
    version, regrouping = get_analysis_version(reader), Regrouping(scan, reader)
    if scan.version != version:
        with running.transaction():
            Scan.objects.filter(pk=scan.pk).update(version="")
    keys_before = _list_keys_of_old_rows(index)
    _Analyzer(scan, index, reader, regrouping).analyze_segments(running, is_outdated=scan.version != version)
    chunks = {
        ScanChunk.Kind.FIELDS: store.encrypt_value(scan, (index.revision, _compare_messages(scan, index, running)))
    }
    _record_regrouping(index, keys_before)
    chunks[ScanChunk.Kind.INDEX] = store.encrypt_value(scan, index)
    groups, growth = build_scan_groups(scan, index, reader), _count_growth(scan, draft)
    changes: dict[str, Any] = {"version": version, "revision": index.revision, "removed": b"", "removals_state": ""}
    if draft.read:
        changes |= msgspec.structs.asdict(draft.read)
        changes |= {"previous_ms": scan.scanned_ms, "expires_ms": draft.read.scanned_ms + store.KEPT_MS}
    with running.transaction():
        current = Scan.objects.filter(pk=scan.pk, expires_ms__gt=0)
        if not current.update(is_ready=True, **changes):
            raise store.ScanUnavailableError
        if draft.read:
            close_removal_events(scan, draft.read.scanned_ms)
        scan.chunks.filter(kind__in=[*chunks, ScanChunk.Kind.DRAFT]).delete()
        for kind, sealed in chunks.items():
            scan.chunks.create(kind=kind, first=1, sealed=sealed)
        current.update(stored_bytes=scan.chunks.aggregate(size=Sum(Length("sealed")))["size"])
        scan.refresh_from_db()
        save_scan_groups(scan, index, groups, growth)
        regrouping.carry_over(groups)
        record_repeated_failures(scan, index, groups)


class _Analyzer:
    """Fills in an index's rows. Repeated values such as routes are stored once and referred to by number."""

    def __init__(self, scan: Scan, index: ScanIndex, reader: ContentReader, regrouping: Regrouping) -> None:
        self._scan, self._index, self._reader, self._regrouping = scan, index, reader, regrouping
        self._groups, self._tokens = _number(index.group_keys), _number(index.tokens or [""])
        # Encoded routes need much less memory.
        self._routes = _number(map(bytes, msgspec.msgpack.decode(index.packed_routes, type=list[msgspec.Raw])))
        self._listed_keys: set[str] = set()
        self._listed_kinds: set[str] = set()

    def analyze_segments(self, running: RunningJob, *, is_outdated: bool) -> None:
        index, records = self._index, self._index.records
        is_due = np.ones(len(index), np.bool_)
        if not is_outdated:
            is_old = index.remaining_mask & (records["added"] < index.revision)
            self._listed_keys = {index.group_keys[number] for number in np.unique(records["group"][is_old])} - {OTHER}
            summaries = (load_summary(self._scan, group) for group in self._scan.groups.filter(count__gt=0))
            self._listed_kinds = {get_error_kind(summary.exception, summary.message) for summary in summaries}
            is_due = is_old & index.build_mask_for_groups([OTHER] if len(self._listed_keys) < MAX_GROUPS else [])
        due = [(one, rows) for one, rows in index.list_segments() if not one.is_analyzed or is_due[rows].any()]
        counts = {"analyzed": 0, "total": sum(segment.count for segment, _ in due)}
        for segment, rows in due:
            running.save_progress(counts=counts)
            self._analyze_segment(segment, rows, running)
            counts["analyzed"] += segment.count
        running.save_progress(counts=counts)
        index.segments = [Segment(segment.number, segment.count, is_analyzed=True) for segment in index.segments]
        index.group_keys = _pick(self._groups, renumber(records["group"]))
        index.tokens = _pick(self._tokens, renumber(records["token"], 0))
        routes = _pick(self._routes, renumber(records["route"]))
        index.packed_routes = msgspec.Raw(msgspec.msgpack.encode(list(map(msgspec.Raw, routes))))

    def _analyze_segment(self, segment: Segment, rows: slice, running: RunningJob) -> None:
        index, records = self._index, self._index.records[rows]
        messages = store.read_chunk(self._scan, ScanChunk.Kind.MESSAGES, list[store.StoredMessage], segment.number)
        before = records[["group", "added", "removal"]].tolist()
        entries, analyzed = [], []
        extracted = iter_index_entries(self._reader, [message.raw for message in messages])
        for message, found, (last_group, added, removal) in zip(messages, extracted, before, strict=True):
            running.raise_if_stop_requested()
            entry = found
            if not message.has_content:
                entry = msgspec.structs.replace(
                    entry, group_key=index.group_keys[last_group], fields={}, search_text=""
                )
            if not removal:
                last_key = index.group_keys[last_group] if added < index.revision else ""
                self._regrouping.add_message(message.raw, entry.group_key, entry.failed_s, last_key)
                self._list_group_if_there_is_room(entry)
            is_listed = entry.group_key in (self._groups if removal else self._listed_keys)
            group = self._groups.setdefault(entry.group_key if is_listed else OTHER, len(self._groups))
            route = self._routes.setdefault(msgspec.msgpack.encode(entry.route), len(self._routes))
            token = self._tokens.setdefault(entry.replay_token, len(self._tokens))
            analyzed.append((group, entry.failed_s or 0, route, token, entry.replays, entry.is_cut, entry.content_hash))
            entries.append(entry)
        records[ANALYZED_COLUMNS] = analyzed
        write_entries(self._scan, segment, entries)

    def _list_group_if_there_is_room(self, entry: IndexEntry) -> None:
        kind = get_error_kind(entry.fields.get("exception", ""), entry.fields.get(ERROR, ""))
        if has_room_for_group(len(self._listed_keys), is_known_kind=kind in self._listed_kinds):
            self._listed_keys.add(entry.group_key)
            self._listed_kinds.add(kind)


def has_room_for_group(listed: int, *, is_known_kind: bool) -> bool:
    """One error with varying text can use up all groups, so other kinds of errors have room of their own."""
    return listed < MAX_GROUPS + (0 if is_known_kind else MAX_GROUPS // 2)


def get_error_kind(exception: str, message: str) -> str:
    return exception or message.partition(" ")[0]


def _compare_messages(scan: Scan, index: ScanIndex, running: RunningJob) -> list[Column]:
    """Find the variants and the common field values, which depend on all messages."""
    collector, finder = FieldCollector(index), VariantFinder(len(index.group_keys))
    remaining = index.remaining_mask

    def iter_segments() -> Iterator[tuple[slice, Fields, list[tuple[int, str]]]]:
        for rows, fields in iter_fields(scan, index, remaining):
            running.raise_if_stop_requested()
            groups, errors = index.records["group"][rows].tolist(), decode_column(fields, ERROR)
            yield rows, fields, [(groups[at], errors.get(at, "")) for at in np.flatnonzero(remaining[rows]).tolist()]

    for rows, fields, errors in iter_segments():
        collector.learn(rows, fields)
        finder.learn(errors)
    for rows, fields, errors in iter_segments():
        collector.encode(rows, fields)
        index.records["variant"][rows][remaining[rows]] = finder.assign(errors)
    index.variants, index.field_names = finder.variants, collector.names
    return collector.columns


def _list_keys_of_old_rows(index: ScanIndex) -> NDArray[np.object_]:
    """Return the group keys and the variant keys of the messages that earlier scans found."""
    is_old = index.remaining_mask & (index.records["added"] < index.revision)
    groups = np.array(index.group_keys, np.object_)[index.records["group"][is_old]]
    return np.concatenate((groups, list_variant_keys(index, is_old)))


def _record_regrouping(index: ScanIndex, before: NDArray[np.object_]) -> None:
    after, oldest = _list_keys_of_old_rows(index), min(index.reads)
    has_moved = before != after
    index.regrouped = {key: revision for key, revision in index.regrouped.items() if revision > oldest}
    index.regrouped |= dict.fromkeys({*before[has_moved], *after[has_moved]}, index.revision)


def _count_growth(scan: Scan, draft: Draft) -> dict[str, int]:
    if draft.read is None:
        return dict(scan.groups.values_list("group__key", "growth"))
    # After a partial scan, a message that is found for the first time may be old.
    if not scan.is_ready or scan.limit_reason:
        return {}
    records = draft.index.records
    counts = np.bincount(records["group"][records["added"] == draft.index.revision])
    return dict(zip(draft.index.group_keys, counts.tolist(), strict=False))


def _number[K: Hashable](values: Iterable[K]) -> dict[K, int]:
    return {value: number for number, value in enumerate(values)}


def _pick[K: Hashable](values: Iterable[K], numbers: Iterable[int]) -> list[K]:
    listed = list(values)
    return [listed[number] for number in numbers]
