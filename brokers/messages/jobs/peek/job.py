"""Runs scan jobs and keeps stored scans up to date."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from django.db import IntegrityError
from django.db.models import Exists, OuterRef, QuerySet

from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.messages.index import store
from brokers.messages.index.analysis import analyze_scan
from brokers.messages.index.draft import Draft, get_next_revision
from brokers.messages.index.index import load_index
from brokers.messages.index.regrouping import has_outdated_sources
from brokers.messages.index.removals import exclude_removed_messages_from_scan
from brokers.messages.index.signals import queue_scanned
from brokers.messages.index.store import SCAN, build_scan_lock_key, get_scan_jobs
from brokers.messages.index.upkeep import ScanOutdatedError, is_outdated, refresh_archive_scan
from brokers.messages.jobs.peek.sources import QueueRead, draft_queue_scan
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanChunk, ScanGroup
from brokers.messages.sending.watch.results import classify_arrivals_in_scan
from brokers.registry.models import Broker
from brokers.topology.stored import refresh_stored_topology

# After a failed analysis, requests don't start another one for this long.
_RETRY_MS: Final = 60_000


def start_scan(
    broker: Broker, vhost: str, queue: str, limit: int, by_whom: str, *, allow_policy: bool | None = None, **params: int
) -> Job:
    """Queue a scan of up to `limit` messages. Raises BusyError if the queue is already being scanned."""
    if allow_policy is not None:
        params["allow_policy"] = allow_policy
    return _enqueue_scan_job(broker, vhost, queue, by_whom, limit=min(limit, store.MAX_MESSAGES), **params)


def refresh_scan(scan: Scan) -> Scan:
    """Update a scan to leave out messages that Warren has since removed from the queue.

    Call this before showing any of the scan's data. If the masking rules or schemas have changed, it starts a new
    analysis and raises ScanOutdatedError. Raises ScanUnavailableError if the scan can't be used at all.
    """
    if not store.can_decrypt(scan):
        raise store.ScanUnavailableError("These copies were encrypted with a key that is no longer in the key list.")
    if scan.is_archive:
        if not refresh_archive_scan(scan):
            raise ScanOutdatedError
        return scan
    if is_outdated(scan):
        last = get_scan_jobs(scan.broker_id, scan.vhost, scan.queue).first()
        if (
            last
            and last.state == JobState.FAILED
            and "scan" in last.params
            and clock.now_ms() - last.created_ms < _RETRY_MS
        ):
            raise store.ScanUnavailableError(
                "Warren could not update these groups for its current version and message settings."
            )
        with suppress(jobs.BusyError):
            _enqueue_scan_job(scan.broker, scan.vhost, scan.queue, "", scan=scan.pk)
        raise ScanOutdatedError
    exclude_removed_messages_from_scan(scan)
    return scan


def discard_scans(scans: QuerySet[Scan]) -> None:
    """Delete scans, after updating the failure history with any messages that Warren removed from the queue."""
    for scan in scans.filter(is_ready=True, is_archive=False):
        with suppress(store.ScanUnavailableError):
            exclude_removed_messages_from_scan(scan)
    store.delete_scans(scans)


def delete_old_scans() -> None:
    """Delete expired scans and obsolete failure history.

    If the remaining scans exceed the storage limit, also delete the oldest of them.
    """
    discard_scans(Scan.objects.filter(expires_ms__lte=clock.now_ms()))
    _enforce_storage_limit()
    unscanned = FailureGroup.objects.exclude(Exists(ScanGroup.objects.filter(group=OuterRef("pk"))))
    has_history = Exists(GroupEvent.objects.filter(group=OuterRef("pk")))
    # Links to a group keep working for a while after its scan has expired.
    delete_in_batches(unscanned.filter(~has_history, silenced=False, read_ms__lt=clock.now_ms() - 30 * store.KEPT_MS))
    delete_in_batches(unscanned.filter(read_ms__lt=clock.now_ms() - KEEPS_MS))
    delete_in_batches(Job.objects.filter(kind=SCAN, ended_ms__lt=clock.now_ms() - 7 * store.KEPT_MS))


def run_scan(running: RunningJob, read: QueueRead) -> None:
    """Run a scan job, which reads the messages of a queue and analyzes the new ones.

    If the job's parameters name an existing scan, only the analysis is repeated.
    """
    broker = running.job.broker
    if broker is None:
        raise JobFailedError("The broker was removed.")
    if "scan" in running.params:
        for outdated in broker.scans.filter(pk=running.params["scan"], is_ready=True, is_archive=False):
            with _stop_if_discarded(outdated, running):
                index = load_index(outdated, with_recent_removals=False)
                index.revision = get_next_revision(outdated, running)
                index.reads[index.revision] = outdated.scanned_ms or 0
                analyze_scan(outdated, Draft(index), running)
                exclude_removed_messages_from_scan(outdated)
        return
    # Each read of a queue can count toward a delivery limit, so a resumed job doesn't repeat it.
    is_resumed = "scan" in running.progress
    scan = broker.scans.filter(pk=running.progress["scan"]).first() if is_resumed else _open_scan(running, broker)
    if scan is None or (is_resumed and not scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).exists()):
        raise JobFailedError("The peek was interrupted. The messages are still in the queue.")
    with _stop_if_discarded(scan, running):
        if not is_resumed:
            store.write_chunk(scan, ScanChunk.Kind.DRAFT, draft_queue_scan(scan, running, read))
        refresh_stored_topology(broker, scan.vhost, only_if_missing=running.job.is_automatic)
        if has_outdated_sources(scan):
            scan.version = ""  # analyze all messages again
        analyze_scan(scan, store.read_chunk(scan, ScanChunk.Kind.DRAFT, Draft), running)
        classify_arrivals_in_scan(scan)
        queue_scanned.send(Scan, scan=scan, job=running.job)
        exclude_removed_messages_from_scan(scan)
        archived = f" Archived {scan.archived:,} at the delivery limit." if scan.archived else ""
        running.detail = f"Grouped {format_count_with_noun(scan.count, 'message')}.{archived}"
    _enforce_storage_limit()


@contextmanager
def _stop_if_discarded(scan: Scan, running: RunningJob) -> Iterator[None]:
    """End the block if the scan is deleted, which a user or a purge can do at any time."""
    try:
        yield
    except store.ScanUnavailableError, IntegrityError:
        if Scan.objects.filter(pk=scan.pk, expires_ms__gt=0).exists():
            raise
        running.detail = "The copies were discarded."


def _open_scan(running: RunningJob, broker: Broker) -> Scan:
    """Return the scan to update, or a new one."""
    vhost = running.params["vhost"]
    queue = running.params["queue"]
    scan = store.find_latest_scan(broker.pk, vhost, queue)
    if scan is None or not store.can_decrypt(scan):
        discard_scans(broker.scans.filter(vhost=vhost, queue=queue, is_archive=False))
        scan = store.create_scan(broker, vhost, queue, running.job.by_whom)
    if not running.job.is_automatic:
        # The scan must not expire during a long read. Automatic reads are short, and are retried indefinitely.
        soon_ms = clock.now_ms() + clock.HOUR_MS
        Scan.objects.filter(pk=scan.pk, expires_ms__range=(1, soon_ms)).update(expires_ms=soon_ms)
    scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).delete()
    running.persist_progress({"scan": scan.pk})
    return scan


def _enforce_storage_limit() -> None:
    total, scans = 0, store.get_usable_scans().filter(is_archive=False)
    for pk, size in list(scans.order_by("-scanned_ms").values_list("pk", "stored_bytes")):
        total += size
        if total > store.MAX_TOTAL_BYTES:
            discard_scans(Scan.objects.filter(pk=pk))


def _enqueue_scan_job(broker: Broker, vhost: str, queue: str, by_whom: str, **params: int) -> Job:
    source = build_scan_lock_key(broker.pk, vhost, queue)
    for paused in Job.objects.filter(kind=SCAN, source=source, state=JobState.PAUSED):
        with suppress(jobs.JobEndedError):
            jobs.cancel_job(paused.pk)
    return jobs.create_job(
        SCAN,
        title=f"Peek at {queue}",
        source=source,
        broker=broker,
        params={"vhost": vhost, "queue": queue, **params},
        by_whom=by_whom,
    )
