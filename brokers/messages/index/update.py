"""Runs one step of an update. A step is a single transaction, so a killed process leaves nothing to clean up."""

from collections.abc import Collection
from typing import Final

from django.db import transaction
from django.db.models import Max

from brokers.jobs.models import Job
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.index.analysis import has_room_for_group
from brokers.messages.index.archived import (
    get_readable_messages,
    list_damaged_segments,
    list_ids_after,
    list_unreadable_keys,
)
from brokers.messages.index.arrivals import Analyzer
from brokers.messages.index.departures import Departures
from brokers.messages.index.editor import REPLACED_KEPT_MS, IndexEditor
from brokers.messages.index.extract import get_analysis_version
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.group_totals import GROWTH_MS, GroupTotals, update_growth
from brokers.messages.index.signals import Arrival, failures_collected
from brokers.messages.index.variant_update import assign_new_variants, learn_variants
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import FailureGroup, Scan
from brokers.messages.store.group_keys import save_missing_group_keys

STEP_MESSAGES: Final = 4000
_DAMAGED: Final = "Some archived messages are damaged, and are not listed."
_UNREADABLE: Final = "Some archived messages were encrypted with a key that is no longer in the key list."


def run_step(scan: Scan, erased: Collection[bytes] = ()) -> bool:
    """Bring a scan closer to its archive, and return whether nothing is left to do. `scan` is updated in place.

    Removed messages with a digest in `erased` lose their text.
    Raises ScanUnavailableError if another process has updated or discarded the scan.
    """
    return _Step(scan).run(erased)


class _Step:
    def __init__(self, scan: Scan) -> None:
        self._scan = scan
        self._place = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue}
        self._reader = load_queue_reader(scan.broker_id, scan.vhost, scan.queue)
        self._version = get_analysis_version(self._reader)
        self._editor = IndexEditor(scan)
        self._manifest = self._editor.manifest
        self._departures = Departures(self._editor)

    def run(self, erased: Collection[bytes]) -> bool:
        scan = self._scan
        editor = self._editor
        unverified = scan.unverified_change
        stored = get_readable_messages(scan)
        lacking = self._departures.compare_with_archive(stored) if unverified else []
        if erased:
            self._departures.mark_for_erasure(erased)
        is_erased = self._departures.erase_text()
        analyzer = Analyzer(editor, self._reader)
        newer: list[int] = []
        has_added_all = is_analyzed = self._analyze_outdated_block(analyzer)
        if is_analyzed:
            newer = list_ids_after(stored, self._manifest.last_id, STEP_MESSAGES)
            has_added_all = analyzer.add_messages(lacking + newer, STEP_MESSAGES)
            save_missing_group_keys(scan.broker_id, scan.vhost, scan.queue, analyzer.ids_by_key)
            assign_new_variants(editor, analyzer.arrivals, analyzer.extended_blocks)
        self._save(analyzer, self._version if is_analyzed else "")
        if unverified and (has_added_all or not lacking):
            Scan.objects.filter(pk=scan.pk, unverified_change=unverified).update(unverified_change=0)
            scan.unverified_change = 0
        return is_erased and has_added_all and len(newer) < STEP_MESSAGES

    def _analyze_outdated_block(self, analyzer: Analyzer) -> bool:
        """Return whether all blocks are up to date afterward."""
        manifest = self._manifest
        listed = {group.key: number for number, group in manifest.groups.items() if group.count}
        # Waiting for half of the room keeps a steady trickle of removals from regrouping all the time.
        if self._scan.version and OTHER in listed and has_room_for_group(2 * (len(listed) - 1), is_known_kind=True):
            for block in manifest.blocks:
                if listed[OTHER] in block.group_numbers:
                    block.version = ""
        outdated = [block for block in manifest.blocks if block.version != self._version]
        if outdated:
            analyzer.analyze_again(outdated[0])
        if len(outdated) == 1:
            learn_variants(self._editor, set(manifest.groups))
            self._editor.erased_groups.update(manifest.groups)
        return len(outdated) <= 1

    def _save(self, analyzer: Analyzer, version: str) -> None:
        scan = self._scan
        editor = self._editor
        if not scan.revision:
            groups = FailureGroup.objects.filter(**self._place)
            self._manifest.known_until_ms = groups.aggregate(last=Max("read_ms", default=0))["last"]
        failures = self._find_new_failures(analyzer)
        update_growth(editor, failures or {})
        limit_reason = _UNREADABLE if list_unreadable_keys(scan) else _DAMAGED if list_damaged_segments(scan) else ""
        if not editor.has_edits and (scan.version, scan.limit_reason) == (version, limit_reason):
            editor.delete_replaced_chunks(REPLACED_KEPT_MS)
            return
        editor.finish_blocks()
        totals = GroupTotals(editor, self._reader)
        count = sum(block.count for block in self._manifest.blocks)
        # Growth leaves out the failures from before collecting began.
        began_ms = get_collected_queues().filter(**self._place).values_list("confirmed_ms", flat=True).first()
        with transaction.atomic():
            editor.commit(
                version=version,
                count=count,
                depth=count,
                limit_reason=limit_reason,
                previous_ms=max(editor.revision - GROWTH_MS, began_ms or 0),
            )
            scan.refresh_from_db()
            totals.save({arrival.replay_token for found in analyzer.arrivals.values() for arrival in found} - {""})
            self._departures.save_events()
            analyzer.regrouping.carry_over(totals.rows)
            if failures is not None:
                failures_collected.send(Scan, scan=scan, failures=failures)

    def _find_new_failures(self, analyzer: Analyzer) -> dict[int, list[Arrival]] | None:
        """Return the arrivals that were not in the queue when collecting began, or None if it isn't collected."""
        collected = get_collected_queues().filter(**self._place).first()
        if collected is None:
            return None
        since_ms = max(collected.confirmed_ms, self._manifest.known_until_ms)
        job_ids = {arrival.job_id for arrivals in analyzer.arrivals.values() for arrival in arrivals if arrival.job_id}
        jobs = Job.objects.filter(kind=REPLAY, pk__in=job_ids).values_list("pk", "params")
        undone = {pk for pk, params in jobs if parse_replay_spec(params).is_put_back}

        def is_new(arrival: Arrival) -> bool:
            if arrival.archived_ms <= since_ms or arrival.job_id in undone:
                return False
            is_after_backlog = 0 < (collected.backlog_collected_ms or 0) < arrival.archived_ms
            return is_after_backlog or collected.confirmed_ms < (arrival.failed_s or 0) * 1000 <= arrival.archived_ms

        return {number: list(filter(is_new, arrivals)) for number, arrivals in analyzer.arrivals.items()}
