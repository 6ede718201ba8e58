"""Carries notes, silences, states and problems over to other failure groups when messages are grouped differently.

That happens when a failure mapping or the grouping version changes, or when the topology reveals a source queue.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final

import numpy as np
from django.db.models import Case, Value, When

from brokers.messages.content.grouping import VERSION
from brokers.messages.content.reading import ContentReader, load_queue_reader
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.models import FailureGroup, GroupEvent, GroupState, Scan, ScanGroup
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.topology.models import StoredTopology

# A new group's former groups are computed from this many of its messages.
_MAX_TRACED: Final = 50
# A poll saves a change a while after it has read it.
_POLL_LAG_MS: Final = 120_000
_PROBLEM_STATES: Final = frozenset({GroupState.NEW, GroupState.REOPENED})
_DESCRIBING_FIELDS: Final = ("key", "grouping_version", "title", "read_ms", "first_failure_s", "silence_id")


class Regrouping:
    """Finds the stored groups that the messages of a group belonged to."""

    def __init__(self, scan: Scan, reader: ContentReader) -> None:
        self._scan = scan
        self._groups = FailureGroup.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
        self._reader = reader
        self._listed = set(scan.groups.values_list("group__key", flat=True))
        self._former_keys: defaultdict[str, set[str]] = defaultdict(set)
        # The groups that certainly have a failure from before. The others may still be new.
        self._continued: set[str] = set()
        self._traced: Counter[str] = Counter()
        # Most arrivals join a listed group, so the queue's past groups are loaded only when needed.
        self._has_loaded = False
        self._known: dict[str, FailureGroup] = {}
        self._in_use: set[str] = set()

    def add_message(self, message: RawMessage, key: str, failed_s: int | None, last_key: str) -> None:
        """Record which group a message was in before it got `key`. `last_key` is empty for a newly stored message."""
        if last_key == key or (not last_key and key in self._listed):
            return
        if not self._has_loaded:
            self._load_past_groups()
        if last_key in self._known:
            self._former_keys[key].add(last_key)
            self._continued.add(key)
        elif not last_key and self._known and key not in self._known and self._traced[key] < _MAX_TRACED:
            self._traced[key] += 1
            self._trace_former_group(message, key, failed_s)

    def carry_over(self, rows: Sequence[ScanGroup]) -> None:
        """Call this with a scan's changed groups, in the transaction that has saved them."""
        successors = [row for row in rows if row.group.key in self._former_keys]
        for row in successors:
            if former := self._lock_former_groups(row):
                if row.group.key not in self._in_use:
                    self._copy_settings(row.group, former)
                _copy_history(row.group, former)
        # A problem continues in the largest successor. That changes the former group's state, so it comes last.
        for row in sorted(successors, key=lambda row: -row.count):
            if row.group.key in self._continued:
                self._hand_over_problem(rows, row, self._lock_former_groups(row))

    def _lock_former_groups(self, row: ScanGroup) -> list[FailureGroup]:
        return list(self._groups.select_for_update().filter(key__in=self._former_keys[row.group.key]).order_by("pk"))

    def _load_past_groups(self) -> None:
        self._known = {group.key: group for group in self._groups}
        self._in_use = set(self._groups.filter(scanned__count__gt=0).values_list("key", flat=True))
        self._has_loaded = True

    def _trace_former_group(self, message: RawMessage, key: str, failed_s: int | None) -> None:
        candidates = []
        for former_key, is_same_cause in self._reader.read(message).list_former_group_keys().items():
            group = self._known.get(former_key)
            if group is not None and (is_same_cause or self._may_have_contained(group, failed_s)):
                candidates.append((group.read_ms, group.grouping_version, is_same_cause, former_key))
        if not candidates:
            return
        _, version, is_same_cause, former_key = max(candidates)
        self._former_keys[key].add(former_key)
        if is_same_cause or failed_s or version < VERSION:
            self._continued.add(key)

    def _may_have_contained(self, broader: FailureGroup, failed_s: int | None) -> bool:
        """A later failure was never in a broader group, and may be a new problem that must not start out silenced."""
        if failed_s:
            return failed_s * 1000 <= broader.read_ms
        return broader.grouping_version < VERSION or self._reader.failure_mapping is not None

    def _copy_settings(self, group: FailureGroup, former: Sequence[FailureGroup]) -> None:
        curated = [one for one in former if one.silenced or one.events.exists()]
        if curated:
            group.silence_id = curated[0].silence_id if all(one.silenced for one in curated) else None
            group.save(update_fields=["silence"])
        if group.state in _PROBLEM_STATES:
            return
        if all(one.state == GroupState.RESOLVED for one in former):
            group.change_state(GroupState.RESOLVED, max(one.state_ms for one in former))
        elif group.key in self._continued and any(one.stored_state for one in former):
            group.change_state(GroupState.OPEN, group.state_ms)

    def _hand_over_problem(self, rows: Sequence[ScanGroup], heir: ScanGroup, former: Sequence[FailureGroup]) -> None:
        """A problem refers to its group's ID, so the heir of an emptied group takes that group's row."""
        if heir.group.state in _PROBLEM_STATES:
            return
        for old in former:
            if old.state in _PROBLEM_STATES and not self._scan.groups.filter(group=old, count__gt=0).exists():
                new = heir.group
                _swap_groups(old, new)
                for row in rows:
                    if row.group_id == old.pk:
                        row.group = new
                heir.group = old
                return


def has_outdated_sources(scan: Scan) -> bool:
    """Return whether a change in the topology has given a group another source queue, judging by one message each."""
    topologies = StoredTopology.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost)
    if not scan.revision or not topologies.filter(changed_ms__gte=(scan.scanned_ms or 0) - _POLL_LAG_MS).exists():
        return False
    reader = load_queue_reader(scan.broker_id, scan.vhost, scan.queue)
    index = load_index(scan)
    rows = index.list_rows(index.remaining_mask & ~index.build_mask_for_groups([OTHER]))
    numbers, first = np.unique(index.records["group"][rows], return_index=True)
    return any(
        message.has_content and reader.read(message.raw).group_key != index.group_keys[number]
        for number, message in zip(numbers.tolist(), iter_messages(scan, index, rows[first]), strict=True)
    )


def _copy_history(group: FailureGroup, former: Sequence[FailureGroup]) -> None:
    """Give a group the history of its messages' former groups. Those groups keep theirs."""
    # The groups that one group was split into have copies of the same events.
    events = {_identify_event(event): event for event in GroupEvent.objects.filter(group__in=former).order_by("count")}
    for own in group.events.all():
        events.pop(_identify_event(own), None)
    for event in events.values():
        event.pk, event.group = None, group
    GroupEvent.objects.bulk_create(events.values(), 100)
    group.first_failure_s = min(filter(None, (one.first_failure_s for one in (group, *former))), default=None)
    group.save(update_fields=["first_failure_s"])


def _identify_event(event: GroupEvent) -> tuple[object, ...]:
    """Return a value that is unique among one group's events."""
    return event.kind, event.job_id or event.at_ms, event.scan_number, event.text


def _swap_groups(first: FailureGroup, second: FailureGroup) -> None:
    """Exchange everything except the IDs and the states."""
    for name in _DESCRIBING_FIELDS:
        value = getattr(first, name)
        setattr(first, name, getattr(second, name))
        setattr(second, name, value)
    # Keys are unique at every step.
    FailureGroup.objects.filter(pk=second.pk).update(key="")
    first.save(update_fields=_DESCRIBING_FIELDS)
    second.save(update_fields=_DESCRIBING_FIELDS)
    other_id = Case(When(group=first, then=Value(second.pk)), default=Value(first.pk))
    ScanGroup.objects.filter(group__in=(first, second)).update(group=other_id)
    GroupEvent.objects.filter(group__in=(first, second)).update(group=other_id)
