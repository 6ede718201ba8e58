"""Resolves the failure groups whose messages were replayed successfully."""

import logging

from django.db.models import Exists, OuterRef, Q

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.layout import load_manifest
from brokers.messages.index.store import ScanUnavailableError, get_usable_scans
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, Spec, parse_replay_spec
from brokers.messages.ledger.watch_state import MAX_WATCH_MS
from brokers.messages.models import (
    ArchivedMessage,
    FailureGroup,
    GroupEvent,
    GroupState,
    Place,
    Scan,
    ScanGroup,
    ScanKind,
)
from brokers.messages.sending.watch.replay_outcome import Outcome, get_replay_result

logger = logging.getLogger(__name__)
Kind = GroupEvent.Kind


def apply_replay_result(job: Job) -> bool:
    """Resolve a replay's groups, or reopen them after a late failure. Return whether any group changed."""
    spec = parse_replay_spec(job.params)
    if not spec.is_for_consumers:
        return False
    outcome, changed = get_replay_result(job, spec).outcome, False
    if outcome is Outcome.SUCCEEDED:
        # The replay is no evidence about messages that failed after it started, so those reopen the group.
        for group in _list_emptied_groups(job, spec):
            changed |= group.change_state(GroupState.RESOLVED, job.created_ms, Kind.RESOLVED, job.by_whom, job)
    elif outcome is Outcome.FAILED_AGAIN:
        resolved = FailureGroup.objects.filter(stored_state=GroupState.RESOLVED, state_ms=job.created_ms)
        for group in resolved.filter(events__kind=Kind.RESOLVED, events__job=job):
            changed |= group.change_state(GroupState.REOPENED, clock.now_ms(), Kind.REOPENED)
    return changed


def apply_latest_replay_result(scan: Scan) -> None:
    """A scan can settle the result of a replay that is no longer being watched."""
    source = build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue)
    jobs = Job.objects.filter(kind=REPLAY, source=source, state=JobState.DONE, follow_up_ms=None)
    if job := jobs.filter(ended_ms__gte=clock.now_ms() - MAX_WATCH_MS).order_by("pk").last():
        apply_replay_result(job)


def _list_emptied_groups(job: Job, spec: Spec) -> list[FailureGroup]:
    """Return a replay's unresolved groups that have no messages left, unless their state changed after it started."""
    place = Q(broker_id=job.broker_id, vhost=spec.vhost, queue=spec.queue)
    scans = get_usable_scans().filter(place, kind__in={ScanKind.PEEK, ScanKind.choose(is_archive=spec.from_archive)})
    if spec.from_archive and is_collected(job.broker_id or 0, spec.vhost, spec.queue):
        # Nothing updates a scan of the queue from before it was collected.
        scans = scans.filter(kind=ScanKind.ARCHIVE)
    if any(scan.limit_reason for scan in scans):
        return []  # A partial scan can't show that no messages are left.
    try:
        for scan in scans:
            refresh_scan(scan)
    except ScanUnavailableError as error:
        logger.info("The groups of replay %s can't be resolved yet: %s", job.pk, error.detail)
        return []
    replayed = Q(Exists(GroupEvent.objects.filter(group=OuterRef("pk"), job=job, kind=Kind.REPLAYED)))
    remaining = Q(Exists(ScanGroup.objects.filter(group=OuterRef("pk"), scan__in=scans, count__gt=0)))
    # If a later job took the group's last messages, that job's result decides.
    later = GroupEvent.objects.filter(group=OuterRef("pk"), job__gt=job, kind__in=[Kind.REPLAYED, Kind.ARCHIVED])
    remaining |= Q(Exists(later.exclude(job__ended_ms__lt=job.ended_ms or 0)))
    if spec.from_archive:  # The scan may not have the newest messages yet.
        archived = ArchivedMessage.objects.filter(place).exclude(place=Place.COPY).values("group_key")
        index = next((scan for scan in scans if scan.is_archive), None)
        unscanned = archived.filter(pk__gt=load_manifest(index).last_id if index else 0)
        if unscanned.filter(place=Place.HERE, group_key="").exists():
            return []  # These messages could belong to any group.
        replayed |= Q(key__in=archived.filter(place=Place.REPLAYED, job=job))
        remaining |= Q(key__in=unscanned.filter(place=Place.HERE))
        remaining |= Q(key__in=archived.filter(job__gt=job, place=Place.LEAVING))
        remaining |= Q(key__in=unscanned.filter(job__gt=job, place=Place.REPLAYED))
    groups = FailureGroup.objects.filter(place, replayed, ~remaining, state_ms__lt=job.created_ms)
    return list(groups.exclude(stored_state=GroupState.RESOLVED))
