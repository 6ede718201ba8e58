"""Analyzes a scan's stored messages, grouping similar failures and building a search index."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeVar

import numpy as np
from django.db.models import Sum
from django.db.models.fields.json import KT
from django.db.models.functions import Length

from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.messages.content import ContentReader, load_content_reader
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanChunk, ScanGroup
from brokers.messages.replay import dead_lettered_again
from brokers.messages.replay.replay_job import build_queue_lock_key
from brokers.messages.replay.spec import REPLAY
from brokers.messages.replay.watch.results import classify_arrivals_in_scan
from brokers.messages.scans import store
from brokers.messages.scans.extract import extract_index_entry, get_analysis_version, summarize_group
from brokers.messages.scans.fields import FieldCollector
from brokers.messages.scans.index import RECORD, GroupSummary, Route, ScanIndex, save_index
from brokers.messages.scans.regrouping import Regrouping
from brokers.messages.scans.removals import update_group_counts

MAX_GROUPS: Final = 500
# The key of the group that collects the messages of all further groups.
OTHER: Final = "other"
_OTHER_SUMMARY: Final = GroupSummary(
    "Other failures", "Other failures", f"Messages beyond the first {MAX_GROUPS} groups"
)

K = TypeVar("K", bound=Hashable)


@dataclass(slots=True)
class _ScanIndexBuilder:
    """Builds the index of the messages in a queue scan.

    To save space, repeated values such as routes are stored once and referred to by number.
    """

    reader: ContentReader
    regrouping: Regrouping
    fields: FieldCollector = field(default_factory=FieldCollector)
    digests: bytearray = field(default_factory=bytearray)
    records: list[tuple[int, ...]] = field(default_factory=list)
    groups: dict[str, int] = field(default_factory=dict)
    routes: dict[Route | None, int] = field(default_factory=dict)
    tokens: dict[str, int] = field(default_factory=lambda: {"": 0})

    def add(self, message: store.StoredMessage) -> str:
        """Add a message to the index, and return its searchable text."""
        content = extract_index_entry(self.reader, message.letter)
        self.regrouping.add_message(message, content.group_key, content.failed_s)
        has_room = content.group_key in self.groups or len(self.groups) < MAX_GROUPS
        group = _get_or_assign_index(self.groups, content.group_key if has_room else OTHER)
        route, token = (
            _get_or_assign_index(self.routes, content.route),
            _get_or_assign_index(self.tokens, content.replay_token),
        )
        self.fields.add(len(self.records), group, content.fields)
        self.digests += bytes.fromhex(message.digest)
        self.records.append((group, content.failed_s or 0, message.size, route, token, content.replays))
        return content.search_text

    def build_index(self) -> ScanIndex:
        records = np.array(self.records, RECORD)
        return ScanIndex(bytes(self.digests), records, list(self.groups), list(self.routes), list(self.tokens))


def analyze_scan(scan: Scan, running: RunningJob, previous: Scan | None = None) -> None:
    """Group and index the messages in a queue scan, and make it the queue's current scan.

    If `previous` is given, that older scan is marked as expired. Raises StopJob if the job is stopped.
    """
    reader = load_content_reader(scan.queue)
    with running.transaction():
        Scan.objects.filter(pk=scan.pk).update(version="")
        scan.chunks.filter(kind=ScanChunk.Kind.SEARCH_TEXT).delete()
    collector = _ScanIndexBuilder(reader, Regrouping(scan, previous, reader))
    for messages in store.iter_message_chunks(scan):
        texts = []
        for message in messages:
            running.raise_if_stop_requested()
            texts.append(collector.add(message))
        store.write_chunk(scan, ScanChunk.Kind.SEARCH_TEXT, texts, messages[0].position)
        running.save_progress(counts={"analyzed": messages[-1].position, "total": scan.count})
    index = collector.build_index()
    columns = list(collector.fields.build_columns(len(index)))
    summaries = _summarize_failure_groups(scan, index, reader)
    if not scan.is_ready:
        classify_arrivals_in_scan(scan)
    with running.transaction():
        scan.chunks.filter(kind__in=[ScanChunk.Kind.INDEX, ScanChunk.Kind.FIELDS]).delete()
        save_index(scan, index)
        store.write_chunk(scan, ScanChunk.Kind.FIELDS, columns)
        groups = _save_failure_groups(scan, index, summaries, previous)
        for scanned in groups:
            collector.regrouping.copy_history(scanned.group)
        _record_repeated_failures(scan, index, groups)
        scan.version, scan.is_ready, scan.removals_state = get_analysis_version(reader), True, ""
        scan.stored_bytes = scan.chunks.aggregate(size=Sum(Length("sealed")))["size"]
        if previous is not None:
            scan.previous_ms = previous.scanned_ms
            Scan.objects.filter(pk=previous.pk).update(is_ready=False, expires_ms=0)
        scan.save(update_fields=["version", "is_ready", "removals_state", "stored_bytes", "previous_ms"])


def _get_or_assign_index(numbers: dict[K, int], value: K) -> int:
    return numbers.setdefault(value, len(numbers))


def _summarize_failure_groups(scan: Scan, index: ScanIndex, reader: ContentReader) -> list[GroupSummary]:
    """Return a summary of each group of similar failures, based on the message that failed most recently."""
    rows = np.argsort(index.records["failed_s"], kind="stable")
    latest = dict(zip(index.records["group"][rows].tolist(), (rows + 1).tolist(), strict=True))
    messages = (store.read_messages(scan, [latest[number]])[0] for number in range(len(index.group_keys)))
    return [
        _OTHER_SUMMARY if key == OTHER else summarize_group(reader.read(message.letter))
        for key, message in zip(index.group_keys, messages, strict=True)
    ]


def _save_failure_groups(
    scan: Scan, index: ScanIndex, summaries: Sequence[GroupSummary], previous: Scan | None
) -> list[ScanGroup]:
    place = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue}
    known = {group.key: group for group in FailureGroup.objects.filter(**place)}
    growth = dict(scan.groups.values_list("group_id", "growth"))
    # A partial scan has no comparable counts.
    is_comparable = previous is not None and not previous.limit_reason
    before = dict(previous.groups.values_list("group_id", "count")) if previous else {}
    groups = [
        ScanGroup(scan=scan, number=number, sealed=store.encrypt_value(scan, summary))
        for number, summary in enumerate(summaries)
    ]
    update_group_counts(scan, index, groups)
    for scanned, key, summary in zip(groups, index.group_keys, summaries, strict=True):
        group = known.get(key) or FailureGroup(key=key, **place)
        # Without an exception type, the name can be text from a message, which isn't stored unencrypted.
        group.title = summary.name.replace("\x00", "") if summary.exception or not summary.message else ""
        group.read_ms = scan.scanned_ms or 0
        group.first_failure_s = min(filter(None, (group.first_failure_s, scanned.first_failure_s)), default=None)
        group.save(update_fields=["title", "read_ms", "first_failure_s"] if group.pk else None)
        scanned.group = group
        scanned.growth = max(0, scanned.count - before.get(group.pk, 0)) if is_comparable else growth.get(group.pk, 0)
    scan.groups.all().delete()
    return ScanGroup.objects.bulk_create(groups, 100)


def _record_repeated_failures(scan: Scan, index: ScanIndex, groups: Sequence[ScanGroup]) -> None:
    """Count the messages that failed again after a replay, and save the counts."""
    returned = index.records[index.repeated_failures_mask]
    if not len(returned):
        return
    scanned_ms = scan.scanned_ms or 0
    by_token = Counter(index.tokens[number] for number in returned["token"].tolist())
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue))
    for job_id, token, created_ms in jobs.values_list("pk", KT("params__token"), "created_ms"):
        if token not in by_token:
            continue
        dead_lettered_again.record_repeated_failure_counts(
            Counter({token: by_token[token]}), scan.broker_id, scan.vhost, scan.queue
        )
        of_job = returned[returned["token"] == index.tokens.index(token)]
        for number in np.unique(of_job["group"]).tolist():
            times = of_job["failed_s"][of_job["group"] == number]
            last_ms = int(times.max()) * 1000 + 999
            # Some libraries keep the time of the first failure. Then only the scan's time is known.
            at_ms = min(last_ms, scanned_ms) if last_ms >= created_ms else scanned_ms
            event, _ = GroupEvent.objects.get_or_create(
                group=groups[number].group, kind=GroupEvent.Kind.CAME_BACK, job_id=job_id, defaults={"at_ms": at_ms}
            )
            GroupEvent.objects.filter(pk=event.pk, count__lt=len(times)).update(count=len(times), at_ms=at_ms)
