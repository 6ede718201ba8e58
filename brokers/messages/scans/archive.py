"""Keeps the scans of archived messages up to date. They read only Warren's database, so they start by themselves."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from django.db.models import Q

from brokers import clock
from brokers.jobs.models import Job, JobState
from brokers.jobs.services import BusyError
from brokers.jobs.worker import run_job_now
from brokers.large_tables import match_unindexed
from brokers.messages.archive_storage import get_stored_messages
from brokers.messages.replay.replay_job import build_queue_lock_key
from brokers.messages.scans import store
from brokers.messages.scans.job import get_scan_jobs, refresh_scan, start_archive_scan
from brokers.registry.models import Broker

# An archive up to this size is scanned within the request that needs it.
_SMALL: Final = 2000
# How long a scan that didn't finish is left alone.
_PAUSE_MS: Final[dict[str, int]] = {JobState.CANCELLED: clock.HOUR_MS, JobState.FAILED: 300_000}


class Archive(NamedTuple):
    """A queue that has archived messages."""

    broker_id: int
    vhost: str
    queue: str
    size: int


def list_archives(broker_id: int | None = None, vhost: str = "", queue: str = "") -> list[Archive]:
    filters = {name: value for name, value in {"vhost": vhost, "queue": queue}.items() if value}
    rows = get_stored_messages().filter(**filters)
    if broker_id:
        rows = rows.filter(Q(broker_id=broker_id) if queue else match_unindexed("broker", broker_id))
    # Counting each queue's range of the index is much faster than grouping all rows.
    return [
        Archive(place["broker_id"], place["vhost"], place["queue"], rows.filter(**place).count())
        for place in rows.values("broker_id", "vhost", "queue").distinct()
    ]


def update_archive_scans() -> None:
    for archive in list_archives():
        update_archive_scan(archive, may_wait=False)


def update_archive_scan(archive: Archive, *, may_wait: bool = True) -> None:
    """Start a scan if the archive has new messages. If `may_wait` is true and the archive is small, also finish it."""
    place = archive.broker_id, archive.vhost, archive.queue
    if _is_current(archive):
        return
    job = get_scan_jobs(*place, is_archive=True).first()
    if job is None or (not job.is_live and clock.now_ms() >= (job.ended_ms or 0) + _PAUSE_MS.get(job.state, 0)):
        moves = Job.objects.filter(source=build_queue_lock_key(*place), params__target__kind="inbox")
        if archive.size > _SMALL and moves.filter(state=JobState.RUNNING).exists():
            return
        with suppress(BusyError):
            job = start_archive_scan(Broker.objects.get(pk=archive.broker_id), archive.vhost, archive.queue)
    if job is not None and may_wait and archive.size <= _SMALL:
        run_job_now(job.pk)


def _is_current(archive: Archive) -> bool:
    scan = store.find_latest_scan(archive.broker_id, archive.vhost, archive.queue, is_archive=True)
    if scan is None or scan.expires_ms - clock.now_ms() < store.KEPT_MS / 2:
        return False
    try:
        return store.count_remaining_messages(refresh_scan(scan)) == archive.size
    except store.ScanUnavailableError:
        return False
