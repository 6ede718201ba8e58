"""Runs scan jobs and keeps stored scans up to date."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Final

from django.db.models import Exists, OuterRef, QuerySet

from brokers import clock
from brokers.batch_delete import KEEPS_MS, delete_in_batches
from brokers.jobs import services as jobs
from brokers.jobs.models import Job, JobState
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.messages.content import load_content_reader
from brokers.messages.memory_budget import ARCHIVE_ADVICE, REORDERED
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanGroup
from brokers.messages.peeking import PeekedMessage, PeekReport
from brokers.messages.scans import SCAN, store
from brokers.messages.scans.analysis import analyze_scan
from brokers.messages.scans.extract import get_analysis_version
from brokers.messages.scans.queue_read import read_queue
from brokers.messages.scans.removals import exclude_removed_messages_from_scan
from brokers.messages.scans.signals import queue_scanned
from brokers.registry.models import Broker

# After a failed analysis, requests don't start another one for this long.
_RETRY_MS: Final = 60_000


class ScanOutdatedError(store.ScanUnavailableError):
    """The masking rules or schemas have changed, so the scan must be reanalyzed before it is shown."""

    def __init__(self) -> None:
        super().__init__(
            "Warren is applying new masking or decoding settings to this scan. Try again in a few seconds."
        )


def get_scan_jobs(broker_id: int, vhost: str, queue: str) -> QuerySet[Job]:
    """Return a queue's scan jobs, newest first."""
    # Only restoring a backup pauses a scan, and nothing resumes it.
    return _get_scan_jobs_including_paused(broker_id, vhost, queue).exclude(state=JobState.PAUSED).order_by("-pk")


def start_scan(broker: Broker, vhost: str, queue: str, limit: int, by_whom: str, **params: int) -> Job:
    """Queue a scan of up to `limit` messages. Raises BusyError if the queue is already being scanned."""
    return _enqueue_scan_job(broker, vhost, queue, by_whom, limit=min(limit, store.MAX_MESSAGES), **params)


def refresh_scan(scan: Scan) -> Scan:
    """Update a scan to leave out messages that Warren has since removed from the queue.

    Call this before showing any of the scan's data. If the masking rules or schemas have changed, it starts a new
    analysis and raises ScanOutdatedError. Raises ScanUnavailableError if the scan can't be used at all.
    """
    if not store.can_decrypt(scan):
        raise store.ScanUnavailableError("This scan was encrypted with a key that is no longer in the key list.")
    if scan.version != get_analysis_version(load_content_reader(scan.queue)):
        last = get_scan_jobs(scan.broker_id, scan.vhost, scan.queue).first()
        if (
            last
            and last.state == JobState.FAILED
            and "scan" in last.params
            and clock.now_ms() - last.created_ms < _RETRY_MS
        ):
            raise store.ScanUnavailableError("Warren could not apply new masking or decoding settings to this scan.")
        with suppress(jobs.BusyError):
            _enqueue_scan_job(scan.broker, scan.vhost, scan.queue, "", scan=scan.pk)
        raise ScanOutdatedError
    exclude_removed_messages_from_scan(scan)
    return scan


def discard_scans(scans: QuerySet[Scan]) -> None:
    """Delete scans, after updating the failure history with any messages that Warren removed from the queue."""
    for scan in scans.filter(is_ready=True):
        with suppress(store.ScanUnavailableError):
            exclude_removed_messages_from_scan(scan)
    store.delete_scans(scans)


def delete_old_scans() -> None:
    """Delete expired scans and obsolete failure history.

    If the remaining scans exceed the storage limit, also delete the oldest of them.
    """
    discard_scans(Scan.objects.filter(expires_ms__lte=clock.now_ms()))
    total = 0
    for pk, size in list(store.get_usable_scans().order_by("-pk").values_list("pk", "stored_bytes")):
        total += size
        if total > store.MAX_TOTAL_BYTES:
            discard_scans(Scan.objects.filter(pk=pk))
    unscanned = FailureGroup.objects.exclude(Exists(ScanGroup.objects.filter(group=OuterRef("pk"))))
    has_history = Exists(GroupEvent.objects.filter(group=OuterRef("pk")))
    # Links to a group keep working for a while after its scan has expired.
    delete_in_batches(unscanned.filter(~has_history, silenced=False, read_ms__lt=clock.now_ms() - 30 * store.KEPT_MS))
    delete_in_batches(unscanned.filter(read_ms__lt=clock.now_ms() - KEEPS_MS))
    delete_in_batches(Job.objects.filter(kind=SCAN, ended_ms__lt=clock.now_ms() - 7 * store.KEPT_MS))


def run_scan(running: RunningJob) -> None:
    """Run a scan job, which reads a queue's messages and analyzes them.

    If the job's parameters name an existing scan, only the analysis is repeated.
    """
    broker, vhost, queue = running.job.broker, running.params["vhost"], running.params["queue"]
    if broker is None:
        raise JobFailedError("The broker was removed.")
    scans = Scan.objects.filter(broker=broker, vhost=vhost, queue=queue)
    if "scan" in running.params:
        for outdated in scans.filter(pk=running.params["scan"], is_ready=True):
            # The scan can be discarded at any time.
            with suppress(store.ScanUnavailableError):
                analyze_scan(outdated, running)
        return
    scan = (
        scans.filter(pk=running.progress["scan"]).first()
        if running.progress
        else _read_queue_into_scan(running, broker)
    )
    if scan is None or scan.scanned_ms is None:
        # Each read can count toward a delivery limit, so only a user starts another one.
        raise JobFailedError("The scan was interrupted. The messages are still in the queue.")
    previous = store.get_usable_scans().filter(pk__in=scans.exclude(pk=scan.pk)).first()
    if previous is not None:
        with suppress(store.ScanUnavailableError):
            exclude_removed_messages_from_scan(previous)
    analyze_scan(scan, running, previous)
    queue_scanned.send(Scan, scan=scan, job=running.job)
    store.delete_scans(scans.exclude(pk=scan.pk))
    delete_old_scans()
    archived = f" Archived {scan.archived:,} at the delivery limit." if scan.archived else ""
    running.sentence = f"Scanned {scan.count:,} message{'' if scan.count == 1 else 's'}.{archived}"


def _read_queue_into_scan(running: RunningJob, broker: Broker) -> Scan:
    vhost, queue, limit = (running.params[name] for name in ("vhost", "queue", "limit"))
    with running.transaction():
        scan = store.create_scan(broker, vhost, queue, running.job.by_whom)
        running.progress["scan"] = scan.pk
        Job.objects.filter(pk=running.job.pk).update(progress=running.progress)
    writer = store.MessageWriter(scan)

    def store_message(message: PeekedMessage) -> None:
        scan.scanned_ms = clock.now_ms()
        if message.inbox_id is None:
            writer.add(message)
        if message.position % 100 == 0:
            running.save_progress(counts={"read": message.position})

    report = read_queue(running, broker, store_message)
    writer.flush()
    scan.scanned_ms = scan.scanned_ms or clock.now_ms()
    scan.count, scan.archived = writer.count, report.taken
    scan.depth = None if report.facts.ready is None else max(0, report.facts.ready - report.taken)
    scan.limit_reason = _explain_why_scan_is_incomplete(report, writer, limit)
    scan.save()
    running.save_progress(counts={"read": report.count, "analyzed": 0, "total": scan.count})
    return scan


def _explain_why_scan_is_incomplete(report: PeekReport, writer: store.MessageWriter, limit: int) -> str:
    ready = report.facts.ready
    if writer.is_full:
        return f"A scan stores at most {store.MAX_SCAN_BYTES >> 20} MiB of compressed messages."
    if report.memory_limit:
        reordered = "" if report.order_kept else f" {REORDERED}"
        return f"The scan stopped because {report.memory_limit.value}.{reordered} {ARCHIVE_ADVICE}"
    if report.fewer:
        return report.fewer.replace("The peek", "The scan")
    if report.count == ready or (ready or 0) < report.count < limit:
        return ""
    if report.count >= store.MAX_MESSAGES:
        return f"A scan reads at most {store.MAX_MESSAGES:,} messages."
    if report.count >= limit:
        return f"The scan was limited to {limit:,} messages."
    if report.count >= report.plan.letters:
        return "Because of the queue’s delivery limit, Warren reads one message at a time and stops early."
    return "The other messages expired or went to consumers during the scan." if ready is not None else ""


def _enqueue_scan_job(broker: Broker, vhost: str, queue: str, by_whom: str, **params: int) -> Job:
    for paused in _get_scan_jobs_including_paused(broker.pk, vhost, queue).filter(state=JobState.PAUSED):
        with suppress(jobs.JobEndedError):
            jobs.cancel_job(paused.pk)
    return jobs.create_job(
        SCAN,
        title=f"Scan of {queue}",
        source=_build_scan_lock_key(broker.pk, vhost, queue),
        broker=broker,
        params={"vhost": vhost, "queue": queue, **params},
        by_whom=by_whom,
    )


def _get_scan_jobs_including_paused(broker_id: int, vhost: str, queue: str) -> QuerySet[Job]:
    return Job.objects.filter(kind=SCAN, source=_build_scan_lock_key(broker_id, vhost, queue))


def _build_scan_lock_key(broker_id: int, vhost: str, queue: str) -> str:
    """Return the lock key that allows only one scan job per queue at a time.

    It differs from the key that replays use, so that a paused replay doesn't prevent a scan.
    """
    return json.dumps([SCAN, broker_id, vhost, queue])
