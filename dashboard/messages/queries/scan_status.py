"""Reports the status of a queue's latest scan and of the background job that scans the queue."""

import datetime as dt
from dataclasses import dataclass
from typing import Final

from brokers.core import clock
from brokers.core.clock import HOUR_MS
from brokers.jobs.models import Job, JobRequest, JobState
from brokers.jobs.services import get_worker_last_seen
from brokers.messages.index.store import ScanUnavailableError, count_remaining_messages, find_latest_scan, get_scan_jobs
from brokers.messages.index.upkeep import (
    ScanOutdatedError,
    find_archive,
    is_outdated,
    refresh_scan,
    update_archive_scan,
)
from brokers.messages.models import Scan
from brokers.registry.models import Broker
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.recent_replays import RecentReplay, list_unsuccessful_replays

_NO_WORKER_MS: Final = 10_000
_SHOW_FAILURE_MS: Final = HOUR_MS


@dataclass(frozen=True, slots=True)
class ScanProgress:
    """The progress of an unfinished queue scan. `percent` is None until the number of messages is known."""

    # None if a periodic task does the work.
    job: Job | None
    text: str
    percent: int | None = None

    @property
    def can_cancel(self) -> bool:
        """Canceling wouldn't stop the indexing."""
        return self.job is not None and "indexed" not in self.job.counts


_UPDATING: Final = ScanProgress(None, "Updating the groups…")


@dataclass(frozen=True, slots=True)
class ScanStatus:
    """A queue's latest completed scan, and the progress or error of any newer scan.

    `scan` is None if the queue was never scanned, or while the scanned messages are being regrouped by error.
    """

    scan: Scan | None = None
    progress: ScanProgress | None = None
    error: str = ""
    is_archive: bool = False

    @property
    def scanned_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.scan.scanned_ms) if self.scan else None

    @property
    def expires_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.scan.expires_ms) if self.scan else None

    @property
    def unsuccessful_replays(self) -> list[RecentReplay]:
        return list_unsuccessful_replays([self.scan]) if self.scan else []

    @property
    def remaining_count(self) -> int:
        """The number of scanned messages that Warren has not removed from the queue."""
        return count_remaining_messages(self.scan) if self.scan else 0

    @property
    def removed_message_count(self) -> int:
        """The number of scanned messages that were replayed, archived or deleted."""
        return self.scan.count - self.remaining_count if self.scan else 0


def datetime_from_ms(at_ms: int | None) -> dt.datetime | None:
    """Convert Unix milliseconds to a UTC datetime. None is passed through."""
    return None if at_ms is None else dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC)


def get_scan_status(rights: Rights, broker: Broker, vhost: str, queue: str, *, is_archive: bool = False) -> ScanStatus:
    """Return the status of the latest scan and of any running one. Raises RefusedError without the peek permission."""
    require_permission(rights, Permission.PEEK, broker, vhost, queue)
    if is_archive:
        return _get_archive_status(broker, vhost, queue)
    # The job is read first. If it ends in between, the page polls once more instead of showing the old scan as final.
    job = get_scan_jobs(broker.pk, vhost, queue).first()
    scan = find_latest_scan(broker.pk, vhost, queue)
    error = ""
    try:
        scan = scan and refresh_scan(scan)
    except ScanOutdatedError:
        return ScanStatus(progress=_UPDATING)
    except ScanUnavailableError as unavailable:
        scan, error = None, unavailable.detail
    if job is not None and job.is_automatic and (scan or not job.is_live):
        # Its end would reload the page under the user, and the page reports its errors elsewhere.
        job = None
    if job is not None and job.is_live:
        return ScanStatus(scan, get_scan_progress(job))
    if scan and scan.pending:
        return ScanStatus(scan, _describe_indexing(None, max(0, scan.count - scan.pending), scan.count))
    if job is not None and job.state == JobState.FAILED and clock.now_ms() - (job.ended_ms or 0) < _SHOW_FAILURE_MS:
        error = describe_scan_failure(rights, broker, job)
    return ScanStatus(scan, error=error)


def _get_archive_status(broker: Broker, vhost: str, queue: str) -> ScanStatus:
    archive = find_archive(broker.pk, vhost, queue)
    if not archive.size and find_latest_scan(broker.pk, vhost, queue, is_archive=True) is None:
        return ScanStatus(is_archive=True)
    is_current = update_archive_scan(archive)
    scan = find_latest_scan(broker.pk, vhost, queue, is_archive=True)
    if scan is not None and is_outdated(scan):
        return ScanStatus(progress=_UPDATING, is_archive=True)
    indexed = scan.count if scan else 0
    if is_current or indexed >= archive.size:
        return ScanStatus(scan, is_archive=True)
    text = f"Indexing the archive: {indexed:,} of {archive.size:,}"
    return ScanStatus(scan, ScanProgress(None, text, 100 * indexed // archive.size), is_archive=True)


def describe_scan_failure(rights: Rights, broker: Broker, job: Job) -> str:
    """A broker's error can reveal its host name, so users who can see only some vhosts get a generic message."""
    if job.progress.get("broker_error") and not rights.can_see_whole_broker(broker.pk):
        return f"Could not read the queue on {broker.name}. An administrator can see why in the audit log."
    return job.detail


def get_scan_progress(job: Job) -> ScanProgress:
    counts = job.counts
    if (
        job.state == JobState.QUEUED
        and clock.now_ms() - max(job.created_ms, get_worker_last_seen() or 0) > _NO_WORKER_MS
    ):
        return ScanProgress(job, "The peek can’t start because no jobs worker is running.")
    if job.asked == JobRequest.CANCEL:
        return ScanProgress(job, "Canceling the peek…")
    if "indexed" in counts:
        return _describe_indexing(job, counts["indexed"], counts["total"])
    if counts.get("total"):
        text = f"Grouping messages: {counts['analyzed']:,} of {counts['total']:,}"
        return ScanProgress(job, text, 100 * counts["analyzed"] // counts["total"])
    if counts.get("read"):
        return ScanProgress(job, f"Reading the queue: {counts['read']:,} messages so far")
    return ScanProgress(job, "Starting the peek…")


def _describe_indexing(job: Job | None, done: int, total: int) -> ScanProgress:
    return ScanProgress(job, f"Indexing for search: {done:,} of {total:,}", 100 * done // max(1, total))
