"""Adds up the blocks' tallies for the groups that have changed, and saves the groups' rows."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final

import msgspec
import numpy as np

from brokers.messages.content.reading import ContentReader
from brokers.messages.index import store
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import summarize_group
from brokers.messages.index.group_rows import (
    OTHER,
    OTHER_SUMMARY,
    REMOVED_SUMMARY,
    TREND_POINTS,
    link_failure_groups,
    remove_message_text,
    save_repeated_failures,
)
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.index.layout import IndexedGroup, Tally
from brokers.messages.index.segments import MessageLoader, truncate_body
from brokers.messages.index.signals import Arrival
from brokers.messages.index.variants import find_shared_text
from brokers.messages.models import ScanGroup

# An archive has no previous scan, so a group's growth is its new failures within this time.
GROWTH_MS: Final = 900_000


def update_growth(editor: IndexEditor, failures: Mapping[int, Sequence[Arrival]]) -> None:
    for number, group in editor.manifest.groups.items():
        growth = Counter(group.growth)
        growth.update(arrival.archived_ms // 60_000 * 60_000 for arrival in failures.get(number, ()))
        recent = {at_ms: count for at_ms, count in growth.items() if at_ms >= editor.revision - GROWTH_MS}
        if recent != group.growth:
            group.growth = recent
            editor.changed_groups.add(number)


class GroupTotals:
    """Create it after `IndexEditor.finish_blocks`, and save it after `IndexEditor.commit`.

    A peek lists a group without messages only until its next read. If `is_read` is true, that is now.
    """

    def __init__(self, editor: IndexEditor, reader: ContentReader, *, is_read: bool) -> None:
        self._editor = editor
        self._reader = reader
        self._groups = editor.manifest.groups
        self._loader = MessageLoader(editor.scan)
        self._is_read = is_read
        self._tallies: dict[int, list[Tally]] = {}
        used = set(self._groups)
        self._add_up(used if is_read else editor.changed_groups & used)
        if self._move_trend_range():
            self._add_up(used - self._tallies.keys())
        stored = {row.number: row for row in editor.scan.groups.filter(number__in=self._tallies)}
        self._unlisted = set(editor.unused_groups)
        if editor.scan.is_peek:
            empty = {number for number in self._tallies if not self._groups[number].count}
            self._unlisted |= empty if is_read else empty - stored.keys()
        listed = sorted(self._tallies.keys() - self._unlisted)
        self.rows = [self._build_row(number, stored.get(number)) for number in listed]

    def save(self, tokens: Collection[str]) -> None:
        """`tokens` identifies the replays whose messages have just arrived. A new read counts all replays again."""
        scan = self._editor.scan
        if self._unlisted:
            scan.groups.filter(number__in=self._unlisted).delete()
        link_failure_groups(scan, {self._groups[row.number].key: row for row in self.rows})
        ScanGroup.objects.bulk_create(
            self.rows,
            100,
            update_conflicts=True,
            unique_fields=["scan", "number"],
            update_fields=["count", "came_back", "growth", "first_failure_s", "last_failure_s", "trend", "sealed"],
        )
        if self._is_read:
            tokens = {token for tallies in self._tallies.values() for tally in tallies for token in tally.came_back}
        if not tokens:
            return
        group_ids = dict(scan.groups.values_list("number", "group"))
        returns: dict[str, dict[int, tuple[int, int]]] = {token: {} for token in tokens}
        for number, tally in self._editor.iter_tallies(group_ids):
            for token in tally.came_back.keys() & tokens:
                count, last_s = tally.came_back[token]
                total, latest_s = returns[token].get(group_ids[number], (0, 0))
                returns[token][group_ids[number]] = total + count, max(latest_s, last_s)
        save_repeated_failures(scan, returns)

    def _add_up(self, numbers: set[int]) -> None:
        self._tallies |= {number: [] for number in numbers}
        for number, tally in self._editor.iter_tallies(numbers):
            self._tallies[number].append(tally)
        for number in numbers:
            group = self._groups[number]
            tallies = self._tallies[number]
            group.count = sum(tally.count for tally in tallies)
            group.first_s = min((tally.first_s for tally in tallies if tally.first_s), default=0)
            group.last_s = max((tally.latest[0] for tally in tallies), default=0)
            _keep_variants(group, set[int]().union(*(tally.variants for tally in tallies)))

    def _move_trend_range(self) -> bool:
        """All trends share one time range, which moves only when it is off by more than a point."""
        manifest = self._editor.manifest
        first_s = min((group.first_s for group in self._groups.values() if group.first_s), default=0)
        last_s = max((group.last_s for group in self._groups.values()), default=0)
        old_first_s, old_last_s = manifest.trend_range
        if abs(first_s - old_first_s) + abs(last_s - old_last_s) <= (last_s - first_s) / TREND_POINTS:
            return False
        manifest.trend_range = first_s, last_s
        return True

    def _build_row(self, number: int, stored: ScanGroup | None) -> ScanGroup:
        scan = self._editor.scan
        group = self._groups[number]
        tallies = self._tallies[number]
        summary = self._describe(number, load_summary(scan, stored) if stored else REMOVED_SUMMARY)
        shared = "" if group.key == OTHER else find_shared_text(group.variants.values())
        summary = msgspec.structs.replace(
            summary, variants=len(group.variants), shared_text=shared or summary.shared_text or summary.message
        )
        return ScanGroup(
            scan=scan,
            number=number,
            count=group.count,
            came_back=sum(count for tally in tallies for count, _ in tally.came_back.values()),
            growth=min(group.count, sum(group.growth.values())),
            first_failure_s=group.first_s or None,
            last_failure_s=group.last_s or None,
            trend=self._build_trend(tallies),
            sealed=store.encrypt_value(scan, summary),
        )

    def _describe(self, number: int, before: GroupSummary) -> GroupSummary:
        group = self._groups[number]
        if group.key == OTHER:
            return OTHER_SUMMARY
        has_lost_text = number in self._editor.erased_groups
        _, latest_id = max((tally.latest for tally in self._tallies[number]), default=(0, 0))
        is_due = latest_id and (has_lost_text or latest_id != group.example_id)
        if is_due and (raw := next(self._loader.iter_contents([latest_id]))):
            group.example_id = latest_id
            return summarize_group(self._reader.read(truncate_body(raw)))
        if not has_lost_text:
            return before
        group.example_id = 0
        return remove_message_text(before)

    def _build_trend(self, tallies: Sequence[Tally]) -> list[int]:
        first_s, last_s = self._editor.manifest.trend_range
        times = [at_s for tally in tallies for at_s in tally.times]
        if not times:
            return []
        counts = [count for tally in tallies for count in tally.times.values()]
        points = np.histogram(np.clip(times, first_s, last_s), TREND_POINTS, (first_s, last_s + 1), weights=counts)[0]
        return [int(point) for point in points]


def _keep_variants(group: IndexedGroup, used: set[int]) -> None:
    """Forget the text that only removed messages had."""
    if group.variants.keys() <= used:
        return
    group.variants = {number: text for number, text in group.variants.items() if number in used}
    group.learned_variants = min(group.learned_variants, len(group.variants))
    texts = "\n".join(group.variants.values())
    for places in group.hidden.values():
        for place, words in places.items():
            places[place] = {word for word in words if word in texts}
