"""Runs the job that peeks at a queue: it reads the messages, groups them, and then makes them searchable."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from django.db import IntegrityError
from django.db.models import Exists, OuterRef, Sum

from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.units.plurals import format_count_with_noun
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.messages.index import store
from brokers.messages.index.actions import apply_actions
from brokers.messages.index.draft import Draft, apply_draft
from brokers.messages.index.regrouping import has_outdated_sources
from brokers.messages.index.signals import queue_scanned
from brokers.messages.index.store import SCAN
from brokers.messages.index.update import Update
from brokers.messages.index.upkeep import discard_scans, is_outdated, try_step
from brokers.messages.jobs.peek.sources import QueueRead, draft_queue_scan
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanChunk, ScanGroup, ScanKind
from brokers.messages.sending.watch.results import classify_arrivals_in_scan
from brokers.messages.store.segments import can_decrypt, get_queue_keys
from brokers.registry.models import Broker
from brokers.topology.stored import refresh_stored_topology


def start_scan(
    broker: Broker, vhost: str, queue: str, limit: int, by_whom: str, *, allow_policy: bool | None = None, **params: int
) -> Job:
    """Queue a peek at up to `limit` messages. Raises BusyError if the queue already has one."""
    if allow_policy is not None:
        params["allow_policy"] = allow_policy
    source = store.build_scan_lock_key(broker.pk, vhost, queue)
    for paused in Job.objects.filter(kind=SCAN, source=source, state=JobState.PAUSED):
        with suppress(jobs.JobEndedError):
            jobs.cancel_job(paused.pk)
    return jobs.create_job(
        SCAN,
        title=f"Peek at {queue}",
        source=source,
        broker=broker,
        params={"vhost": vhost, "queue": queue, "limit": min(limit, store.MAX_MESSAGES), **params},
        by_whom=by_whom,
    )


def delete_old_scans() -> None:
    """Delete expired scans and obsolete failure history.

    If the remaining scans exceed the storage limit, also delete the oldest of them.
    """
    discard_scans(Scan.objects.filter(expires_ms__lte=clock.now_ms()))
    _enforce_storage_limit()
    unscanned = FailureGroup.objects.exclude(Exists(ScanGroup.objects.filter(group=OuterRef("pk"))))
    has_history = Exists(GroupEvent.objects.filter(group=OuterRef("pk")))
    # Links to a group keep working for a while after its scan has expired.
    delete_in_batches(unscanned.filter(~has_history, silence=None, read_ms__lt=clock.now_ms() - 30 * store.KEPT_MS))
    delete_in_batches(unscanned.filter(read_ms__lt=clock.now_ms() - KEEPS_MS))
    delete_in_batches(Job.objects.filter(kind=SCAN, ended_ms__lt=clock.now_ms() - 7 * store.KEPT_MS))


def run_scan(running: RunningJob, read: QueueRead) -> None:
    broker = running.job.broker
    if broker is None:
        raise JobFailedError("The broker was removed.")
    # Each read of a queue can count toward a delivery limit, so a resumed job doesn't repeat it.
    is_resumed = "scan" in running.progress
    scan = broker.scans.filter(pk=running.progress["scan"]).first() if is_resumed else _open_scan(running, broker)
    if scan is None or (is_resumed and not _has_finished_read(scan, running.job)):
        raise JobFailedError("The peek was interrupted. The messages are still in the queue.")
    with _stop_if_discarded(scan, running):
        if not is_resumed:
            _retry_if_updated(scan, lambda: _prepare_for_read(scan, running))
            draft_queue_scan(scan, running, read)
        if scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).exists():
            refresh_stored_topology(broker, scan.vhost, only_if_missing=running.job.is_automatic)
            _retry_if_updated(scan, lambda: _group_messages(scan, running))
        classify_arrivals_in_scan(scan)
        queue_scanned.send(Scan, scan=scan, job=running.job)
        archived = f" Archived {scan.archived:,} at the delivery limit." if scan.archived else ""
        running.detail = f"Grouped {format_count_with_noun(scan.count, 'message')}.{archived}"
        _index_messages(scan, running)
    _enforce_storage_limit()


def _has_finished_read(scan: Scan, job: Job) -> bool:
    return (scan.scanned_ms or 0) >= job.created_ms or scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).exists()


def _prepare_for_read(scan: Scan, running: RunningJob) -> None:
    """Only messages that are in the queue may be matched with the read, and only current groups be compared."""
    while scan.revision and not apply_actions(scan):
        running.raise_if_stop_requested()
    while scan.revision and is_outdated(scan):
        running.raise_if_stop_requested()
        if try_step(scan) is None:
            raise store.ScanUnavailableError


def _group_messages(scan: Scan, running: RunningJob) -> None:
    def report_progress(done: int, total: int) -> None:
        running.save_progress(counts={"analyzed": done, "total": total})
        running.raise_if_stop_requested()

    if has_outdated_sources(scan):
        Update(scan).mark_outdated()
    # A replay may have ended while the read was waiting for the queue.
    _prepare_for_read(scan, running)
    apply_draft(scan, store.read_chunk(scan, ScanChunk.Kind.DRAFT, Draft), report_progress)


def _index_messages(scan: Scan, running: RunningJob) -> None:
    while True:
        if scan.pending:
            running.save_progress(counts={"indexed": max(0, scan.count - scan.pending), "total": scan.count})
        running.raise_if_stop_requested()
        is_finished = try_step(scan)
        if is_finished:
            return
        if is_finished is None:
            store.reload_scan(scan)


def _retry_if_updated(scan: Scan, step: Callable[[], None]) -> None:
    """A request or an erasure can commit a revision at any time."""
    while True:
        store.reload_scan(scan)
        try:
            return step()
        except store.ScanUnavailableError:
            if Scan.objects.filter(pk=scan.pk, revision=scan.revision).exists():
                raise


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
    if scan is None or not _is_readable(scan):
        discard_scans(broker.scans.filter(vhost=vhost, queue=queue, kind=ScanKind.PEEK))
        scan = store.create_scan(broker, vhost, queue, running.job.by_whom)
    if not running.job.is_automatic:
        # The scan must not expire during a long read. Automatic reads are short, and are retried indefinitely.
        soon_ms = clock.now_ms() + clock.HOUR_MS
        Scan.objects.filter(pk=scan.pk, expires_ms__range=(1, soon_ms)).update(expires_ms=soon_ms)
    scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).delete()
    running.persist_progress({"scan": scan.pk})
    return scan


def _is_readable(scan: Scan) -> bool:
    keys = get_queue_keys(*scan.place).filter(scan_id=scan.pk)
    is_damaged = store.get_peeked_segments(scan.pk).filter(is_damaged=True).exists()
    return store.can_decrypt(scan) and all(map(can_decrypt, keys)) and not is_damaged


def _enforce_storage_limit() -> None:
    peeks = store.get_indexed_scans().filter(kind=ScanKind.PEEK).order_by("-scanned_ms")
    sizes = dict(peeks.values_list("pk", "stored_bytes"))
    contents = dict(store.get_peeked_segments(*sizes).values_list("key__scan_id").annotate(Sum("stored_bytes")))
    total = 0
    for pk, size in sizes.items():
        total += size + contents.get(pk, 0)
        if total > store.MAX_TOTAL_BYTES:
            discard_scans(Scan.objects.filter(pk=pk))
