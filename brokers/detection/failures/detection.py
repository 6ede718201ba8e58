"""Decides after each scan which failure groups are new, and which have failed again since they were resolved.

Failure times can't decide this alone: many libraries record no time, or only the time of publishing.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from django.db import transaction

from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.jobs.models import Job
from brokers.messages.index.signals import Arrival
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.ledger.state import load_state
from brokers.messages.models import (
    ArchivedMessage,
    FailureGroup,
    GroupEvent,
    GroupState,
    Place,
    Scan,
    ScanBaseline,
    ScanGroup,
)

# After this time, the groups of an expired scan are deleted, and would look new.
_GROUPS_KEPT_MS = 30 * DAY_MS
# A failure time that is further ahead of the scan is ignored.
_CLOCK_SKEW_MS = 60_000
_STATE_EVENTS = (GroupEvent.Kind.RESOLVED, GroupEvent.Kind.UNRESOLVED, GroupEvent.Kind.REOPENED)


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares a scan with the one before it. If `counts_arrivals`, a group's growth is its new failures."""

    scan: Scan
    before: ScanBaseline
    counts_arrivals: bool

    def is_new(self, scanned: ScanGroup) -> bool:
        before = self.before
        may_be_regrouped = before.version != self.scan.version and not before.is_empty
        if self.counts_arrivals and not (may_be_regrouped and scanned.first_failure_s):
            # Older messages in an unknown group were regrouped.
            return self._count_arrivals(scanned) >= scanned.count
        if before.is_complete and not may_be_regrouped and self._age_ms < _GROUPS_KEPT_MS:
            return True
        return self._is_after(scanned.first_failure_s, before.scanned_ms)

    def has_failed_since(self, scanned: ScanGroup, resolved_ms: int) -> bool:
        if not self.counts_arrivals:
            return self._is_after(scanned.last_failure_s, max(resolved_ms, self.before.scanned_ms))
        if not self._count_arrivals(scanned) or resolved_ms > (self.scan.scanned_ms or 0):
            return False
        # A replayed message can keep the time of its first failure.
        if resolved_ms <= self.before.scanned_ms or scanned.last_failure_s is None or scanned.came_back:
            return True
        return scanned.last_failure_s >= resolved_ms // 1000

    def has_only_leftovers(self, scanned: ScanGroup, replay: Job) -> bool:
        """Return whether the queue has just the messages that were there when a replay started, and that it left."""
        left = (load_state(replay.progress).ready_at_start or 0) - replay.counts.get("sent", 0)
        has_failed = scanned.came_back or self._is_after(scanned.last_failure_s, replay.created_ms)
        return self.scan.count == left and not self.scan.limit_reason and not has_failed

    def estimate_start_ms(self, scanned: ScanGroup) -> int:
        """Return when the new failures began, or a time soon after."""
        times = (scanned.first_failure_s, scanned.last_failure_s)
        known = [at_s * 1000 + 999 for at_s in times if at_s and self._is_after(at_s, self.before.scanned_ms)]
        return min([*known, self.scan.scanned_ms or 0])

    @property
    def _age_ms(self) -> int:
        return (self.scan.scanned_ms or 0) - self.before.scanned_ms

    def _count_arrivals(self, scanned: ScanGroup) -> int:
        return scanned.count if self.before.is_empty else scanned.growth

    def _is_after(self, failed_s: int | None, at_ms: int) -> bool:
        return failed_s is not None and at_ms < failed_s * 1000 <= (self.scan.scanned_ms or 0) + _CLOCK_SKEW_MS


@transaction.atomic
def update_group_states(scan: Scan) -> None:
    """Mark a scan's groups as new or reopened. A queue's first scan only records which groups exist."""
    place: dict[str, Any] = {"broker_id": scan.broker_id, "vhost": scan.vhost, "queue": scan.queue}
    unclassified = FailureGroup.objects.filter(**place, stored_state="")
    groups = list(scan.groups.filter(count__gt=0).select_related("group").defer("sealed", "trend"))
    if before := ScanBaseline.objects.filter(**place).first():
        is_continuous = before.is_complete and (before.is_empty or scan.previous_ms == before.scanned_ms)
        comparison = _Comparison(scan, before, is_continuous and not _were_messages_put_back(scan, before.scanned_ms))
        for scanned in groups:
            _update_state(scanned, comparison)
    # A group that is only in the archive can still be new when it appears in the queue.
    unclassified.filter(scanned__scan=scan).update(stored_state=GroupState.OPEN)
    baseline = {"scanned_ms": scan.scanned_ms, "version": scan.version}
    ScanBaseline.objects.update_or_create(
        baseline | {"is_complete": not scan.limit_reason, "is_empty": not groups}, **place
    )


def update_collected_group_states(scan: Scan, failures: Mapping[int, Sequence[Arrival]]) -> None:
    """Mark a collected queue's groups as new or reopened. Each failure is seen once, so nothing has to be estimated."""
    unclassified = FailureGroup.objects.filter(scanned__scan=scan, stored_state="")
    numbers = [number for number, arrivals in failures.items() if arrivals]
    for scanned in scan.groups.filter(number__in=numbers).select_related("group").defer("sealed", "trend"):
        group = scanned.group
        times = [arrival.archived_ms for arrival in failures[scanned.number]]
        if not group.stored_state and len(times) >= scanned.count:
            group.change_state(GroupState.NEW, min(times))
        elif group.state == GroupState.RESOLVED and max(times) > group.state_ms:
            group.change_state(GroupState.REOPENED, max(group.state_ms, min(times)), GroupEvent.Kind.REOPENED)
    unclassified.update(stored_state=GroupState.OPEN)


def _update_state(scanned: ScanGroup, comparison: _Comparison) -> None:
    group = scanned.group
    if not group.stored_state and comparison.is_new(scanned):
        group.change_state(GroupState.NEW, comparison.estimate_start_ms(scanned))
    elif group.state == GroupState.RESOLVED:
        events = group.events.filter(kind__in=_STATE_EVENTS).order_by("at_ms", "pk")
        last = events.select_related("job").last()
        job = last.job if last else None
        replayed_ms = (job.ended_ms if job else 0) or 0
        # A replay resolves a group by emptying it, so any message in a later scan disproves that.
        has_leftovers = 0 < replayed_ms <= (comparison.scan.scanned_ms or 0)
        if job and has_leftovers and comparison.has_only_leftovers(scanned, job):
            group.change_state(GroupState.OPEN, clock.now_ms())
        elif has_leftovers or comparison.has_failed_since(scanned, group.state_ms):
            since_ms = max(replayed_ms, comparison.estimate_start_ms(scanned))
            group.change_state(GroupState.REOPENED, since_ms, GroupEvent.Kind.REOPENED)


def _were_messages_put_back(scan: Scan, since_ms: int) -> bool:
    """Archived messages and undo copies that return to their queue look like new arrivals."""
    archived = ArchivedMessage.objects.filter(broker=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
    jobs = Job.objects.filter(kind=REPLAY, source=build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue))
    return (
        archived.filter(place=Place.PUT_BACK, left_ms__gte=since_ms).exists()
        or jobs.exclude(ended_ms__lt=since_ms).filter(counts__put_back__gt=0).exists()
    )
